"""The entry point through which PyInstaller finds the hooks in this folder."""

from pathlib import Path


def get_hook_dirs() -> list[str]:
    """Return the directories that contain PyInstaller hooks."""
    return [str(Path(__file__).parent)]
