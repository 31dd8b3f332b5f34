"""The store's response time, clock and settings."""

from leaselib._monitoring.reports.display import FINDING_LABELS, worst_first
from leaselib.dashboard._html import element, join
from leaselib.dashboard._queries import StoreReport
from leaselib.dashboard._views import graphics
from leaselib.dashboard._views.components import (
    Row,
    absolute_time,
    definition_list,
    heading,
    table,
    with_code,
    with_units,
)
from leaselib.dashboard._views.layout import Page
from leaselib.stores import Finding

COLUMNS = ("Check", "State", "Result")


def store_page(store_label: str, report: StoreReport) -> Page:
    summary = [
        ("Backend", store_label),
        ("Latency", f"{report.latency_ms:.2f} ms"),
        ("Clock", join(absolute_time("span", report.clock.now), ", ", with_units(report.clock.describe_offset()))),
    ]
    rows = [_row(finding) for finding in worst_first(report.findings)]
    settings = table("Settings", COLUMNS, rows, "findings", "This store has no settings to check.")
    content = join(heading("Store"), definition_list(summary), element("h2", "Settings"), settings)
    return Page(title="Store", tab="store", content=content)


def _row(finding: Finding) -> Row:
    state = graphics.badge(FINDING_LABELS[finding.level])
    advice = element("small", with_code(finding.advice)) if finding.advice else None
    return Row(key=finding.what, cells=[finding.what, state, join(with_code(finding.found), advice)])
