// Keeps a page as it is now. It asks for the same address again and again, and changes only what differs, so that focus,
// scrolling, unfolded parts and what somebody is typing stay. Without this script the pages work all the same.
"use strict";
(() => {
  if (location.pathname.endsWith("/act")) return; // why an act wasn't done is said once, and has to stay
  const EVERY_MS = 1000, PATIENCE_MS = 15000, DONE_MS = 6000;
  const button = document.getElementById("live"), trouble = document.getElementById("trouble");
  let timer = 0, paused = false;

  const keyOf = (node) => (node.nodeType === Node.ELEMENT_NODE ? node.dataset.key : undefined);
  const alike = (a, b) => a.nodeType === b.nodeType && a.nodeName === b.nodeName && a.className?.baseVal === b.className?.baseVal;

  function change(old, fresh) {
    if (old.nodeType !== Node.ELEMENT_NODE) {
      if (old.data !== fresh.data) old.data = fresh.data;
      return;
    }
    for (const { name } of [...old.attributes]) {
      if (!fresh.hasAttribute(name) && !(name === "open" && old.localName === "details")) old.removeAttribute(name);
    }
    for (const { name, value } of fresh.attributes) {
      if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    }
    const next = [...fresh.childNodes], wanted = new Set(next.map(keyOf)), kept = new Map();
    for (const child of [...old.childNodes]) {
      const key = keyOf(child);
      if (key === undefined) continue;
      if (wanted.has(key)) kept.set(key, child);
      else child.remove();
    }
    let here = old.firstChild;
    for (const child of next) {
      const key = keyOf(child);
      const match = key === undefined ? (here && keyOf(here) === undefined && alike(here, child) ? here : null) : kept.get(key);
      if (!match) {
        old.insertBefore(document.importNode(child, true), here);
        continue;
      }
      if (match === here) here = here.nextSibling;
      else old.insertBefore(match, here);
      change(match, child);
    }
    while (here) {
      const after = here.nextSibling;
      here.remove();
      here = after;
    }
  }

  function tell(words) {
    const since = document.querySelector("#clock time")?.dateTime.slice(0, 19).replace("T", " ");
    const text = words && since ? `${words} What you see is from ${since} UTC.` : words;
    if (trouble.textContent !== text) trouble.textContent = text;
    document.documentElement.classList.toggle("stale", Boolean(words));
  }

  async function look() {
    const asked = location.href;
    try {
      const answer = await fetch(asked, { cache: "no-store", redirect: "manual", signal: AbortSignal.timeout(PATIENCE_MS) });
      const fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
      if (asked !== location.href) return; // somebody went on typing
      if (answer.status === 503) return tell("The store doesn't answer.");
      if (!fresh.getElementById("page")) return tell("The dashboard answers otherwise now: reload this page.");
      tell("");
      document.title = fresh.title;
      for (const id of ["page", "clock"]) change(document.getElementById(id), fresh.getElementById(id));
    } catch {
      tell("The dashboard doesn't answer.");
    }
  }

  async function goOn(typed = false) {
    clearTimeout(timer);
    const mine = (timer = -1), began = performance.now();
    if (typed || !(paused || document.hidden)) await look();
    // While a store hangs, each look holds a worker that the application's own requests need.
    const rest = trouble.textContent ? Math.min(3 * (performance.now() - began), PATIENCE_MS) : 0;
    if (timer === mine) timer = setTimeout(goOn, EVERY_MS + rest);
  }

  button.hidden = false;
  button.addEventListener("click", () => {
    paused = !paused;
    button.textContent = paused ? "Go on updating" : "Pause updates";
    goOn();
  });
  document.addEventListener("visibilitychange", () => document.hidden || goOn());
  document.addEventListener("input", ({ target }) => {
    if (target.id !== "q") return;
    const address = new URL("./", location.href);
    if (target.value) address.searchParams.set("q", target.value);
    history.replaceState(null, "", address);
    goOn(true);
  });
  setTimeout(() => {
    const address = new URL(location.href);
    address.searchParams.delete("done");
    history.replaceState(null, "", address);
  }, DONE_MS);
  timer = setTimeout(goOn, EVERY_MS);
})();
