"""One process of the stress test, in the folder of the database.

    program.py writer PAUSE_S
    program.py instance [SUFFIX...]    # The backup job also copies the files with these suffixes.

Each process lists what it has done in files of its own, so that the lists do not depend on the database.
"""

import os
import random
import shutil
import sqlite3
import sys
import time
import uuid
from contextlib import closing

DATABASE = "db.sqlite3"


def note(kind, value):
    with open(f"{kind}.{os.getpid()}", "a") as file:
        file.write(f"{value}\n")


def take_orders(count, pause_s):
    """Commit rows on a short-lived connection, as requests do. One that stayed open would hide lost locks."""
    try:
        with closing(sqlite3.connect(DATABASE, timeout=30)) as db:
            for _ in range(count):
                order = uuid.uuid4().hex
                with db:
                    db.execute("INSERT INTO orders VALUES (?, randomblob(?))", (order, random.randrange(300)))
                note("orders", order)
                time.sleep(random.uniform(0, 2 * pause_s))
    except sqlite3.Error as error:
        note("errors", repr(error))


def write(pause_s):
    while not os.path.exists("stop"):
        count = random.choice([1, 1, 1, 5])
        take_orders(count, pause_s / 2)
        time.sleep(random.uniform(0, count * pause_s))


def run_instance(suffixes):
    from leaselib import Scheduler

    scheduler = Scheduler(f"sqlite:///{DATABASE}", catch_up=0, jitter=0.1, history_size=1_000_000)

    @scheduler.every(seconds=0.2, name="tick")
    def tick(ctx):
        note("ticks", ctx.slot.isoformat())
        take_orders(1, 0)

    @scheduler.every(seconds=0.5, name="backup")
    def backup():
        shutil.copyfile(DATABASE, f"backup.{os.getpid()}")
        for suffix in suffixes:
            shutil.copyfile(DATABASE + suffix, f"backup{suffix}.{os.getpid()}")
        note("copies", "")

    with scheduler:
        while not os.path.exists("stop"):
            time.sleep(0.1)


if __name__ == "__main__":
    if sys.argv[1] == "writer":
        write(float(sys.argv[2]))
    else:
        run_instance(sys.argv[2:])
