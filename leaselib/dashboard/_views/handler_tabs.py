"""The bar above each list of a handler's jobs: the links to its other lists, and the search."""

from leaselib.dashboard._addresses import HANDLER_ROUTES, HandlerSelection
from leaselib.dashboard._html import Html, element
from leaselib.dashboard._views.components import filter_bar, filter_link


def handler_tabs(selection: HandlerSelection, *, details: bool) -> Html:
    """Render the bar. Its links keep the search, because whoever looks for a job rarely knows its state."""
    links = []
    for state in HANDLER_ROUTES:
        url = selection._replace(state=state).url(1)
        links.append(filter_link(state.capitalize(), None, url, selected=state == selection.state))
    tabs = filter_bar("Jobs of this handler", links)
    return element("div", tabs, _search_form(selection, details=details), class_="heading", data_key="tabs")


def _search_form(selection: HandlerSelection, *, details: bool) -> Html:
    field = element(
        "input",
        type="search",
        id="q",
        name="q",
        value=selection.search,
        placeholder="Name, or user=42" if details else "Name",
        autocomplete="off",
        autocapitalize="off",
        spellcheck="false",
    )
    return element(
        "form",
        element("label", "Search", for_="q"),
        field,
        element("button", "Search"),
        element("input", type="hidden", name="handler", value=selection.handler),
        role="search",
        method="get",
        action=HANDLER_ROUTES[selection.state],
    )
