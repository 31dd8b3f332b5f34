"""The source files, by name, of the applications that the host tests serve."""

PROGRAMS = {
    "web.py": """
import sys
from leaselib._system.hosts import request_limit
from tests.support import instance_program
request_limit.MAX_RECYCLING_DELAY_MS = 1000
app = instance_program.make_app()
if __name__ == "__main__":
    app.run(port=int(sys.argv[1]), debug="debug" in sys.argv)
""",
    "asgi.py": """
from tests.support import instance_program

async def app(scope, receive, send):
    while scope["type"] == "lifespan":
        kind = (await receive())["type"]
        if kind == "lifespan.startup" and START_ON == "lifespan":
            instance_program.make_app()
        await send({"type": kind + ".complete"})
        if kind == "lifespan.shutdown":
            return

START_ON = "lifespan" if __name__ == "lifespan" else "import"
if START_ON == "import":
    instance_program.make_app()
""",
    "reloading.py": """
import sys
import asgi
import uvicorn
if __name__ == "__main__":
    uvicorn.run("asgi:app", port=int(sys.argv[1]), reload=True, reload_dirs=sys.path[0])
""",
    "script.py": """
import time
from tests.support import instance_program
instance_program.make_app()
time.sleep(100)
""",
    "manage.py": """
import os, sys
from django.core.management import execute_from_command_line
os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
execute_from_command_line(sys.argv)
""",
    "shop/__init__.py": "",
    "shop/urls.py": "urlpatterns = []",
    "shop/settings.py": """
SECRET_KEY = "test"
DEBUG = True
ROOT_URLCONF = "shop.urls"
INSTALLED_APPS = ["shop.apps.Shop"]
""",
    "shop/apps.py": """
from tests.support import instance_program
from django.apps import AppConfig

class Shop(AppConfig):
    name = "shop"

    def ready(self):
        instance_program.make_app()
""",
    "pools.py": """
import multiprocessing, sys, time
from concurrent.futures import ProcessPoolExecutor
from tests.support import instance_program
import tasks  # Pool workers import this module too, and it starts the scheduler.

if __name__ == "__main__":
    context = multiprocessing.get_context(sys.argv[1])
    with context.Manager(), context.Pool(1) as pool, ProcessPoolExecutor(1, mp_context=context) as executor:
        pool_task = pool.apply_async(tasks.work)
        executor.submit(tasks.work).result()
        pool_task.get()
    instance_program.record("pool-ended")
    time.sleep(100)
""",
    "pool_initializer.py": """
import multiprocessing, sys, time
from tests.support import instance_program

if __name__ == "__main__":
    with multiprocessing.get_context(sys.argv[1]).Pool(1, instance_program.make_app) as pool:
        pool.apply(time.sleep, (100,))
""",
    "worker.py": """
from tests.support import instance_program
instance_program.build().run_forever()
""",
    "children.py": """
import multiprocessing, signal, sys, time
from tests.support import instance_program
instance_program.make_app()

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    for _ in range(2):
        multiprocessing.get_context(sys.argv[1]).Process(target=time.sleep, args=(100,), daemon=True).start()
    time.sleep(100)
""",
    "tasks.py": """
import time
from tests.support import instance_program
instance_program.make_app()

def work():
    instance_program.record("working")
    time.sleep(2)
""",
    "shop_celery.py": """
import celery
from tests.support import instance_program
app = celery.Celery("shop", broker="memory://")
instance_program.make_app()
""",
}
PROGRAMS["lifespan.py"] = PROGRAMS["asgi.py"]
