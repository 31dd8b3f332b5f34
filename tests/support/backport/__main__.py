import argparse
from pathlib import Path

from tests.support.backport import convert_project

parser = argparse.ArgumentParser(description="Convert a copy of the project, in place, so that it runs on Python 3.14.")
parser.add_argument("folder", type=Path)
folder = parser.parse_args().folder
if folder.resolve() == Path.cwd():
    parser.error("Name a copy, because the files are overwritten.")
convert_project(folder)
