from django.conf import settings
from django.core.mail import send_mail
from django.core.management import call_command

from leaselib.integrations.django import scheduler


def send_message(subject: str, body: str = "") -> None:
    send_mail(subject, body, None, [settings.DEFAULT_FROM_EMAIL])


def clear_sessions() -> None:
    call_command("clearsessions")


# Staff can schedule only these functions. One that needs the run context must name that parameter `ctx`. A repair
# calls the others at most once, so pass `covers_missed=False` if every missed message must be sent.
HANDLERS = {"send_message": send_message, "clear_sessions": clear_sessions}
for name, function in HANDLERS.items():
    scheduler.handler(name, max_runtime="10min")(function)
