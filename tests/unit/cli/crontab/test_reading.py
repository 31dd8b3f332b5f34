"""The crontab parser: examples from crontab(5), common mistakes, and seeded properties."""

import codecs
import os
import tracemalloc
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from leaselib.cli._crontab.reading import parse_crontab
from leaselib.cli._crontab.syntax import MAX_LINE_LENGTH, split_input
from leaselib.cli._crontab.variables import MAX_TOTAL_LENGTH, MAX_VARIABLES

POSIX_ONLY = pytest.mark.skipif(os.name != "posix", reason="Windows has other shells and users.")

SAMPLE = """\
# Jobs für München
SHELL=/bin/bash
CRON_TZ = Europe/Paris

# leaselib: name="nightly backup" max_runtime=2h
30 2 * * mon-fri backup.sh --to "Müller's  disk"
@daily cd /srv/app && php artisan clean
"""


def parse(text):
    return parse_crontab(text.encode() if isinstance(text, str) else text, "UTC")


def jobs(text):
    crontab = parse(text)
    assert crontab.errors == []
    return crontab.jobs


def meaning(text):
    return [(job.name, job.schedule, job.text, job.variables, job.options) for job in jobs(text)]


def test_sample():
    backup, clean = jobs(SAMPLE)
    assert (backup.name, backup.line, backup.options) == ("nightly backup", 6, {"max_runtime": "2h"})
    assert backup.schedule.describe() == "cron '30 2 * * mon-fri' Europe/Paris"
    assert backup.run_arguments()["args"] == ["/bin/bash", "-c", 'backup.sh --to "Müller\'s  disk"']
    assert (clean.options, parse(SAMPLE).warnings) == ({}, [])


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("0 6 * * * /usr/bin/backup --all", "backup-4ef3f2b6"),
        ("0 6 * * * cd /srv && python3 bin/report.py", "report-ef9edf6b"),
        ("@daily PGPASSWORD=a/secret pg_dump", "pg_dump-c37cf99e"),
    ],
)
def test_default_names_never_change(line, name):
    assert jobs(line)[0].name == name


def test_variables_apply_to_later_lines_only():
    first, second, third = jobs(
        "@daily a\nA = ' x '\n'B'=\"\"\nCRON_TZ=Asia/Tokyo\n@daily b\nA=it's = 2\nCRON_TZ=\n@daily c"
    )
    assert (first.variables, second.variables["A"], second.variables["B"]) == ({}, " x ", "")
    assert third.variables["A"] == "it's = 2"
    assert [str(job.schedule.tz) for job in (first, second, third)] == ["UTC", "Asia/Tokyo", "UTC"]


@POSIX_ONLY
def test_commands_start_at_home_in_sh(monkeypatch, tmp_path):
    monkeypatch.setenv("SHELL", "/bin/zsh")
    monkeypatch.setenv("HOME", str(tmp_path))
    (job,) = jobs("@daily a")
    assert (job.run_arguments()["args"][0], job.run_arguments()["cwd"]) == ("/bin/sh", str(tmp_path))
    monkeypatch.setenv("HOME", "/nonexistent")
    assert job.run_arguments()["cwd"] is None


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("mail joe%Joe,%%Where are you?%", ("mail joe", "Joe,\n\nWhere are you?\n")),
        (r"date +\%F", ("date +%F", "")),
        (r"cat%100\%", ("cat", "100%\n")),
        (r"find -exec rm {} \; \\%x", (r"find -exec rm {} \; \\", "x\n")),
    ],
)
def test_percent_signs(text, expected):
    assert split_input(text) == expected


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("@reboot start --password=secret", "@reboot is not supported"),
        ("@sometimes a", "@hourly"),
        ("0 6 * * *", "and then a command"),
        ("0 6 * * * %secret", "and then a command"),
        ("0 6 * * mysql -psecret", "day of week"),
        ("0 25 * * * a", "hour"),
        ("0 0 31 2 * a", "never matches"),
        ("0 0 6 * * * a", "another time field"),
        ("0 0 6 * * MON-FRI a", "another time field"),
        ("0 0 6 * * MON#2 a", "another time field"),
        ("0 0 6 * * 5L a", "another time field"),
        ("0~30 6 * * * a", "Random times"),
        ("17 * * * * root run-parts", "user column"),
        ("0 6 * * * -n a", "cron's flags"),
        ("0 6 * * * -q -s a", "cron's flags"),
        ("@daily -nq a --password=secret", "cron's flags"),
        ("0 6 * * * a \\", "cannot be continued"),
        ("0 6 * * * a # leaselib: name=b", "line of its own"),
        ("export TOKEN=secret", "Remove `export`"),
        ("TOKEN: secret", "starts with 'TOKEN'"),
        ("CRON_TZ=Paris", "CRON_TZ='Europe/Paris'"),
        ("CRON_TZ=EST", "America/New_York"),
        ("# leaselib: max_runtim=1", "Did you mean 'max_runtime'"),
        ("# leaselib: around=os.system", "Unknown option"),
        ("# leaselib: queue=exports", "Unknown option"),
        ("# leaselib: max_runtime=soon", "max_runtime must be"),
        ("# leaselib: heartbeat=20", "under half of lease"),
        ("# leaselib: ping=ftp://secret", "not shown"),
        ("# leaselib: name=a b", "key=value"),
        ("# leaselib: name='a", "not closed"),
        ("# leaselib: name=a name=b", "twice"),
        (f"# leaselib: name={'x' * 201}", "1 to 200 characters"),
        ("@daily  first", "line 1 is also named"),
        ("@daily a\0", "not UTF-8"),
    ],
)
def test_error_names_its_line_and_cause(line, message):
    ((number, text),) = parse(f"@daily first\n{line}\n@daily last").errors
    assert number == 2
    assert message in text
    assert "secret" not in text.replace("may be secret", "")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("MAILTO=me", "sends no mail"),
        ("RANDOM_DELAY=5", "jitter"),
        ("PATH=$PATH:/opt", "not expanded"),
        ("DAYS=5 # a week", "part of the value"),
        ("TZ=Asia/Tokyo\n@daily a", "use CRON_TZ"),
        ("@daily tar -cf $(date +%F).tar", r"write \%"),
        ("* 5 * * * a", "every minute"),
    ],
)
def test_warnings(line, message):
    crontab = parse(line)
    assert (crontab.errors, len(crontab.warnings)) == ([], 1)
    assert message in crontab.warnings[0].message


def test_tz_gets_no_warning_if_the_schedule_has_a_time_zone_too():
    crontab = parse("CRON_TZ=Asia/Tokyo\nTZ=Asia/Tokyo\n@daily a")
    assert (crontab.errors, crontab.warnings) == ([], [])


@POSIX_ONLY
@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("a -x 90%", "first %"),
        ("/bin/curl http://host/a%20b", "first %"),
        (r"/bin/date +\%F", None),
        (r'[ "$(date +\%u)" = 1 ] && /bin/a', "test of the date"),
        (r"cd /srv && /usr/bin/test `/bin/date -d tomorrow +\%d` = 01 && /bin/a", "test of the date"),
        (r"[[ $(date +\%u) = 1 ]] && /bin/a || true", None),
        (r'[ "$(date +\%u)" = 1 ] || exit 0; /bin/a', None),
        (r"[ -x /bin/a ] && /bin/a $(date +\%F) && /bin/b", None),
        ("/bin/a > /dev/null 2>&1 &", "background"),
        ("/bin/curl http://host/?a=1&b=2", "background"),
        ("/bin/a & /bin/b & wait", None),
        *[(f"/bin/a {operator}", f"ends in {operator},") for operator in (">>", ">", "<", ">&", "|", "||", "&&")],
        ("/bin/a 2>> # the log", "ends in >>,"),
        *[(f"/bin/a {end}", None) for end in (">> log 2>&1", "'>>'", r"\>", '>> "a b"', "# was >>", "2>&-")],
        (r"""/bin/a '&' "\"&" \& $((1 & 2)) >&2 && b # c & d""", None),
        ("deploy /srv/report", "no program named 'deploy'"),
        ("deploy cd /srv; ls", "no program named 'deploy'"),
        ("deploy [ -x a ] && a", "no program named 'deploy'"),
        ("node cd /srv; ls", "both a program and a user"),
        ("node tool --all", "both a program and a user"),
        ("node server", None),
        ("node ./job.js", None),
        ("tool node", None),
        ("cd /srv && a", None),
        ("A=1 tool", None),
    ],
)
def test_command_warnings(monkeypatch, tmp_path, command, message):
    monkeypatch.setattr("leaselib.cli._crontab.mistakes.user_id", {"node": 1000}.get)
    monkeypatch.chdir(tmp_path)
    for program in ("node", "tool", "job.js"):
        (tmp_path / program).touch(0o755)
    warnings = parse(f"PATH={tmp_path}\n@daily {command}").warnings
    assert [message in warning.message for warning in warnings] == ([True] if message else [])


@POSIX_ONLY
@pytest.mark.parametrize(("shell", "count"), [("dash", 1), ("bash", 0)])
def test_redirection_that_only_some_shells_know(tmp_path, shell, count):
    (tmp_path / shell).touch(0o755)
    (tmp_path / "sh").symlink_to(shell)
    assert len(parse(f"SHELL={tmp_path}/sh\n@daily /bin/a &> /dev/null").warnings) == count


@POSIX_ONLY
@pytest.mark.parametrize("line", ["HOME=/no/such/folder", "SHELL=/bin/sh -e"])
def test_variable_that_fails_every_run_is_reported(line):
    ((_, message),) = parse(line).warnings
    assert "cannot start" in message


@POSIX_ONLY
def test_password_file_supplies_missing_variables(monkeypatch):
    user = SimpleNamespace(pw_dir="/", pw_name="shop")
    monkeypatch.setattr("pwd.getpwuid", lambda _: user)
    monkeypatch.setenv("HOME", "")
    monkeypatch.delenv("LOGNAME", raising=False)
    monkeypatch.setenv("USER", "inherited")
    arguments = jobs("@daily a")[0].run_arguments()
    assert [arguments["cwd"], *map(arguments["env"].get, ["HOME", "LOGNAME", "USER"])] == [
        "/",
        "/",
        "shop",
        "inherited",
    ]
    monkeypatch.setattr("os.access", lambda *_: False)
    assert jobs("@daily a")[0].run_arguments()["cwd"] is None
    monkeypatch.setattr("pwd.getpwuid", {}.__getitem__)
    assert "$HOME is empty" in parse("@daily /bin/rm -r $HOME/tmp").warnings[0].message


@POSIX_ONLY
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("@daily other /bin/a", "for the user 'other'"),
        ("@daily nosuchuser /bin/a", "for the user 'nosuchuser'"),
        ("@daily /bin/a --all", "Leave out --system"),
        ("@daily TOKEN=secret a", "Leave out --system"),
        ("@daily me", "a user and a command"),
        ("@daily me # note", "and then a command"),
    ],
)
def test_system_crontab_accepts_only_the_current_user(monkeypatch, line, message):
    monkeypatch.setenv("LOGNAME", "other")
    monkeypatch.setattr("leaselib.cli._crontab.user.user_id", {"me": os.geteuid(), "other": -5}.get)
    crontab = parse_crontab(f"0 6 * * *\tme\tbackup.sh\n{line}".encode(), "UTC", system=True)
    assert [job.name for job in crontab.jobs] == [jobs("0 6 * * * backup.sh")[0].name]
    ((number, text),) = crontab.errors
    assert (number, message in text, "secret" in text) == (2, True, False)


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("0-0 9-9 * * 1-1", "0 9 * * 1"),
        ("5,09-9,10-10/2 1-11 1-10,11-11 * *", "5,9,10 1-11 1-10,11 * *"),
        ("11-1 0 * jan-JAN sun-sun", "11-1 0 * jan sun"),
    ],
)
def test_range_with_equal_ends_is_one_value(written, meant):
    assert jobs(f"{written} a")[0].schedule.expression == meant


def test_fingerprint_covers_only_the_command_and_its_variables():
    same = ["A=1\nB=2\n@daily a", "B=2\n@daily other\n# note\nA = '1'\n@daily a\nC=3"]
    different = ["A=1\nB=3\n@daily a", "A=1\n@daily a", "A=1\nB=2\n@daily b"]
    assert len({jobs(text)[-1].fingerprint() for text in same}) == 1
    assert len({jobs(text)[-1].fingerprint() for text in same + different}) == 4


@pytest.mark.parametrize("start", ["# leaselib: name=", "# ", "A=", "@daily echo "])
def test_long_line_is_refused(start):
    [(line, message)] = parse(f"@daily a\n{start.ljust(MAX_LINE_LENGTH + 1, 'x')}\n@daily b").errors
    assert (line, "the limit is 16,384" in message) == (2, True)


@pytest.mark.parametrize(("count", "length"), [(MAX_VARIABLES, 10), (32, MAX_TOTAL_LENGTH // 32)])
def test_variables_are_limited_but_can_be_set_again(count, length):
    variables = "".join(f"V{number:04}={'x' * (length - 5)}\n" for number in range(count))
    assert len(jobs(f"{variables}{variables}@daily a")[0].variables) == count
    [(line, message)] = parse(f"{variables}A=1\n@daily a").errors
    assert (line, "at most 1,000 variables" in message) == (count + 1, True)


@pytest.mark.slow
def test_jobs_do_not_copy_the_variables():
    def memory_of(variable_count):
        variables = "".join(f"V{number}=1\n" for number in range(variable_count))
        tracemalloc.start()
        try:
            parse(variables + "".join(f"V0={number}\n@daily /bin/a{number}\n" for number in range(200)))
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert memory_of(MAX_VARIABLES) - memory_of(1) < 1_000_000


def test_options_never_pass_to_the_wrong_job():
    crontab = parse("# leaselib: name=old\n#0 6 * * * old.sh\n@daily new.sh\n# leaselib: name=last")
    assert crontab.jobs[0].name.startswith("new-")
    assert [line for line, _ in crontab.warnings + crontab.errors] == [1, 4]


def test_legacy_encoding_is_accepted_only_in_comments():
    assert [line for line, _ in parse(SAMPLE.encode("cp1252")).errors] == [6]


seeded = settings(derandomize=True, max_examples=60)
schedules = st.sampled_from(["* * * * *", "*/5 1-4 * jan SUN", "0 6 1,15 * 7", "@weekly"])
commands = st.text("ab /$\"'=#;é🎉", max_size=12).map(lambda text: f"run {text}".strip())
job_lines = st.builds("{} {}".format, schedules, commands)
other_lines = st.sampled_from(["", "# note", "A=1", "CRON_TZ=Asia/Tokyo", "SHELL=/bin/bash", "#@daily off"])
files = st.lists(job_lines | other_lines, unique=True, max_size=8)


@pytest.mark.slow
@seeded
@given(files, st.data())
def test_name_does_not_depend_on_other_lines(lines, data):
    shuffled = data.draw(st.permutations(lines))
    for job in jobs("\n".join(shuffled)):
        assert job.name == jobs(shuffled[job.line - 1])[0].name
        assert f"{job.schedule.expression} {job.text}" == shuffled[job.line - 1]


@pytest.mark.slow
@seeded
@given(
    files,
    st.sampled_from(["\n", "\r\n", "\r", "\r\r\n", "\n\n"]),
    st.sampled_from(["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"]),
    st.sampled_from(["", " ", "\t", "\xa0", "\u200b"]),
    st.sampled_from(["", "\n"]),
)
def test_meaning_does_not_depend_on_the_editor(lines, newline, encoding, padding, ending):
    lines = SAMPLE.splitlines() + lines
    saved = lines[0] + newline + newline.join(padding + line + padding for line in lines[1:]) + ending
    assert meaning(saved.encode(encoding)) == meaning("\n".join(lines))


@seeded
@given(st.text("a %", min_size=1), st.lists(st.text("b %", min_size=1)))
def test_escaped_text_survives(command, input_lines):
    text = "%".join(part.replace("%", r"\%") for part in (command, *input_lines))
    assert split_input(text) == (command, "".join(f"{line}\n" for line in input_lines))


@pytest.mark.slow
@settings(seeded, max_examples=300)
@given(st.integers(0, len(SAMPLE)), st.integers(0, 30), st.binary(max_size=6) | st.sampled_from([codecs.BOM_UTF16]))
def test_damaged_file_gives_jobs_or_errors_with_lines(start, length, inserted):
    data = SAMPLE.encode()
    crontab = parse(data[:start] + inserted + data[start + length :])
    assert all(1 <= line <= 14 and message for line, message in crontab.errors + crontab.warnings)
    assert all(job.run_arguments()["args"] for job in crontab.jobs)


@pytest.mark.parametrize("name", ["HOME", "SHELL"])
def test_empty_variable_gets_no_warning(name):
    assert parse(f"{name}=").warnings == []


def test_value_keeps_a_quote_that_does_not_enclose_it():
    assert jobs("A='a' b\n@daily a")[0].variables == {"A": "'a' b"}


@pytest.mark.parametrize(
    ("comments", "line", "message"),
    [
        ("# leaselib: name=a\n# leaselib: name=b", 2, "already has the option 'name'"),
        ("# leaselib: =a", 1, "Write each option as key=value"),
    ],
)
def test_repeated_or_nameless_option_is_an_error(comments, line, message):
    (error,) = parse(f"{comments}\n@daily a").errors
    assert error.line == line
    assert message in error.message


def test_invalid_default_is_reported_on_the_line_of_the_job():
    (error,) = parse_crontab(b"# comment\n@daily a", "UTC", {"lease": -1}).errors
    assert error.line == 2
    assert "lease" in error.message


@POSIX_ONLY
def test_missing_home_matters_only_to_a_command_that_uses_it():
    assert [len(parse(f"HOME=\n@daily /bin/ls {folder}").warnings) for folder in ("/tmp", "$HOME")] == [0, 1]


@POSIX_ONLY
def test_missing_shell_is_not_taken_for_dash():
    (warning,) = parse("SHELL=/no/such/dash\n@daily /bin/a &> /dev/null").warnings
    assert "SHELL is not a program" in warning.message
