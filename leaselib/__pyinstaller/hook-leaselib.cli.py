"""Bundle the commands, which are imported by name."""  # noqa: N999  PyInstaller requires this file name.

from PyInstaller.utils.hooks import collect_submodules

hiddenimports = collect_submodules("leaselib.cli._commands")
