"""The Django task of `web_calls`, in the module in which workers look for it."""

from django.tasks import task


@task
def echo(value: object) -> object:
    return value
