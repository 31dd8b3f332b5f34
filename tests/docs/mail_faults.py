"""Send a project's mails to an SMTP server that has one fault after another, and write what happened to results.json.

test_mail_handlers.py runs this module in a project. The project's module `sender` has its `scheduler`, and a function
`request_mail(address)`, which posts to the view that enqueues a mail. Time is simulated, but SMTP is real.
"""

import email
import importlib
import io
import json
import os
import sys
from contextlib import redirect_stdout
from pathlib import Path

from leaselib.cli import run_command
from leaselib.testing import Simulation
from tests.support.servers.mail import smtp_server


class FaultyServer:
    """An aiosmtpd handler. `fault` is a command and its reply, as in `RCPT 451 Later`, or `RCPT drop` to hang up."""

    def __init__(self):
        self.fault = ""
        self.delivered = 0

    def faulty_reply(self, command, server, address=""):
        faulty_command, _, reply = self.fault.partition(" ")
        if faulty_command != command:
            return None
        if reply == "drop":
            server.transport.abort()
        return reply.format(address=address)

    async def handle_MAIL(self, server, _session, envelope, address, _options):
        envelope.mail_from = address
        return self.faulty_reply("MAIL", server) or "250 OK"

    async def handle_RCPT(self, server, _session, envelope, address, _options):
        envelope.rcpt_tos.append(address)
        return self.faulty_reply("RCPT", server, address) or "250 OK"

    async def handle_DATA(self, server, _session, envelope):
        if reply := self.faulty_reply("DATA", server, envelope.rcpt_tos[0]):
            return reply
        self.delivered += email.message_from_bytes(envelope.content)["Subject"] in ("Welcome", "Reminder")
        return "250 OK"

    async def handle_QUIT(self, server, _session, _envelope):
        return self.faulty_reply("QUIT", server) or "221 Bye"


def command(simulation, *arguments):
    with redirect_stdout(io.StringIO()) as output:
        run_command(list(arguments), "sqlite:///jobs.db", simulation.store)
    return output.getvalue()


def play_fault(sender, server, alerts, fault):
    """Return the calls and alerts of a fault's five minutes, and the mails after its end and a repair."""
    server.fault, server.delivered = fault, 0
    alerts.clear()
    with Simulation(sender.scheduler, sender.HANDLER, raise_errors=False) as simulation:
        sender.request_mail("ann@example.com")
        simulation.advance(minutes=5)
        calls = sum(event.name == "start" for event in simulation.events)
        server.fault = ""
        command(simulation, "rerun", "--missing", "--yes")
        simulation.advance(minutes=10)
    return {"calls": calls, "alerts": len(alerts), "mails": server.delivered}


def list_failures(sender, server, faults):
    """Return the output of `leaselib failures` after each fault has hit three customers."""
    with Simulation(sender.scheduler, sender.HANDLER, raise_errors=False) as simulation:
        for server.fault in faults:
            for address in ("ann@example.com", "bob.miller@example.org", "c7@mail.example.net"):
                sender.request_mail(address)
            simulation.advance(seconds=5)
        return {"text": command(simulation, "failures"), "json": json.loads(command(simulation, "failures", "--json"))}


def main(faults, listed_faults):
    alerts = []
    with smtp_server(FaultyServer()) as smtp:
        os.environ.update(SMTP_HOST=smtp.hostname, SMTP_PORT=str(smtp.port))
        sender = importlib.import_module("sender")
        sender.scheduler.on_problem(lambda subject, _text: alerts.append(subject))
        outcomes = {fault: play_fault(sender, smtp.handler, alerts, fault) for fault in faults}
        failures = list_failures(sender, smtp.handler, listed_faults)
    Path("results.json").write_text(json.dumps({"outcomes": outcomes, "failures": failures}))


if __name__ == "__main__":
    main(*map(json.loads, sys.argv[1:]))
