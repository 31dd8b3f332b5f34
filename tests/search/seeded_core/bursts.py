"""Plans in which many jobs are due together."""

from dataclasses import replace
from random import Random

from tests.search.seeded_core import generator

JOB_COUNT = 8


def burst_plan(seed):
    """Return a plan in which more jobs are due together than an instance has workers."""
    rng = Random(f"burst-{seed}")
    job = generator._random_job(rng, "job")
    job = replace(job, max_duration_ms=rng.choice((50, job.interval_ms // 4)))
    jobs = tuple(replace(job, name=f"job-{number}") for number in range(JOB_COUNT))
    plan = replace(generator._base_plan(rng, seed, jobs, size=4), workers=rng.choice((2, 4)))
    return generator._with_random_faults(rng, plan)
