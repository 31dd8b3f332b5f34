"""Apply the migrations, and start the development server."""

import os
import subprocess
import sys
from contextlib import suppress

with suppress(KeyboardInterrupt):
    subprocess.run([sys.executable, "manage.py", "migrate"], check=True)
    sys.exit(subprocess.call([sys.executable, "manage.py", "runserver", os.environ.get("PORT", "8000")]))
