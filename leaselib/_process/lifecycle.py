# TEMPORARY
from leaselib._process import fork, register_scheduler, register_store, registry, shutdown, signals

SIGNALS = signals.STOP_SIGNALS
heed_sigterm = signals.install_sigterm_handler
at_exit = shutdown.stop_at_exit
after_fork = fork.reset_child
leave_child = fork.exit_child
end_with_its_threads = fork.exit_after_application_threads


class Heard(signals.SignalHook):
    end = signals.SignalHook.remove


def track(thing):
    (register_scheduler if hasattr(thing, "stop") else register_store)(thing)


def schedulers():
    return list(registry.schedulers)
