"""Bundle the SQL, Lua and dashboard files with frozen programs."""  # noqa: N999  PyInstaller requires this file name.

from PyInstaller.utils.hooks import collect_data_files

datas = collect_data_files("leaselib")
