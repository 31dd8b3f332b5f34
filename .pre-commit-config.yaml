# The hook runs the same script as CI, with the tools of the `dev` group.
repos:
  - repo: local
    hooks:
      - id: lint
        name: Formatting, lint rules, import layers and types
        entry: bash .ci/lint
        language: system
        types_or: [python, toml]
        pass_filenames: false
