// Shows times in the viewer's time zone on request, and remembers the choice. The server always renders UTC.
// Forms name the chosen zone and submit it, so that a typed time means the same as a shown one.
"use strict";

const TIME_ZONE_KEY = "leaselib.time-zone";

const zoneSelect = document.getElementById("time-zone");
const localFormat = new Intl.DateTimeFormat("en-US", {
  year: "numeric",
  month: "2-digit",
  day: "2-digit",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  hourCycle: "h23",
  timeZoneName: "short",
});
const localZone = localFormat.resolvedOptions().timeZone;

function localParts(instant) {
  const parts = Object.fromEntries(localFormat.formatToParts(instant).map(({ type, value }) => [type, value]));
  return {
    date: `${parts.year}-${parts.month}-${parts.day}`,
    time: `${parts.hour}:${parts.minute}:${parts.second} ${parts.timeZoneName}`,
  };
}

// Formats an ISO time with its date, in the chosen zone.
function formatInstant(iso) {
  if (zoneSelect.value !== "local") return `${iso.slice(0, 19).replace("T", " ")} UTC`;
  const { date, time } = localParts(new Date(iso));
  return `${date} ${time}`;
}

// Rewrites the text of each element that has a data-time attribute. Like the server, this omits today's date.
function showTimesInChosenZone(page) {
  const now = page.querySelector("#clock time")?.dateTime;
  const today = now ? formatInstant(now).split(" ")[0] : "";
  for (const element of page.querySelectorAll("[data-time]")) {
    const text = formatInstant(element.dataset.time);
    const isToday = text.startsWith(`${today} `) && !("withDate" in element.dataset);
    element.textContent = isToday ? text.slice(today.length + 1) : text;
  }
  const zone = zoneSelect.value === "local" ? localZone : "UTC";
  for (const name of page.querySelectorAll("[data-zone]")) name.textContent = zone;
  for (const field of page.querySelectorAll("input[name=zone]")) field.setAttribute("value", zone);
}

function rememberedZone() {
  try {
    return localStorage.getItem(TIME_ZONE_KEY) === "local" ? "local" : "utc";
  } catch {
    return "utc"; // The browser blocks storage.
  }
}

function changeZone() {
  showTimesInChosenZone(document);
  try {
    localStorage.setItem(TIME_ZONE_KEY, zoneSelect.value);
  } catch (error) {
    console.warn("The time zone applies only to this page, because the browser blocks storage.", error);
  }
}

zoneSelect.add(new Option(`Local (${localZone})`, "local"));
zoneSelect.value = rememberedZone();
zoneSelect.hidden = false;
zoneSelect.addEventListener("change", changeZone);
showTimesInChosenZone(document);
// When the user goes back, the browser can restore an earlier choice without a change event.
window.addEventListener("pageshow", () => showTimesInChosenZone(document));
