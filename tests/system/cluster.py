# TEMPORARY
import sys

from tests.support import cluster

sys.modules[__name__] = cluster
