"""Recognition of the `flask` command without its undocumented environment variable."""

from leaselib._system.hosts.flask_commands import application_argument


def test_no_command_runs_while_click_is_still_being_imported(fake_host):
    fake_host.load("click")
    assert application_argument(default="shop") == "shop"
