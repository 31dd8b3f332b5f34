# TEMPORARY
import sys

from tests.support import instance_program

sys.modules[__name__] = instance_program
