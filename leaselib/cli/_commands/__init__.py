"""One module per command. Each defines `add_arguments` and `run`, and its docstring is the command's help text."""
