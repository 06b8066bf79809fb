// Every page works without this script. It adds updates, times, keys and the clipboard.

const one = (selector, root = document) => root.querySelector(selector);
const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const on = (type, listener) => addEventListener(type, listener, true);
const parse = (html) => Object.assign(document.createElement("template"), { innerHTML: html }).content;

// Times are relative to the database's clock, whatever that of this machine says. A kept page has an old time.
const skew = Date.parse(one("#content").dataset.now) - Date.now();

// A form that is too large for a cookie comes back as the answer to its POST. The tab keeps that page under the
// address of a GET, so that Back and a reload neither send nor lose it, until the server no longer names its id.
function keepLargeForm(main) {
  const { address, kept } = main.dataset;
  if (address) history.replaceState(null, "", address);
  for (const name of Object.keys(sessionStorage)) {
    const [kind, id] = name.split(" ");
    if (kind === "rdq-form" && !kept.includes(id)) sessionStorage.removeItem(name);
  }
  if (!address) return;
  const name = `rdq-form ${new URLSearchParams(location.search).get("sent")} ${address}`;
  if (one("#not-kept")) {
    if (sessionStorage[name]) main.innerHTML = sessionStorage[name];
  } else {
    const page = main.cloneNode(true);
    for (const text of all("textarea, pre", page)) text.prepend("\n"); // the parser drops their first line break
    sessionStorage[name] = page.innerHTML;
  }
}

try {
  keepLargeForm(one("main"));
} catch {} // storage is forbidden or full, so the next page says that the form is not kept

const content = one("#content");
const live = one("#live");

let settings = {};
try {
  settings = localStorage;
} catch {} // storage is forbidden, so settings last for this page
const isSet = (name) => settings[`rdq-${name}`] === "true";

// Times.

const local = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "long" });
const zone = () => (!isSet("utc") && local.resolvedOptions().timeZone) || "UTC";

// The same words as duration() of text.py, for a minute or more.
function duration(seconds) {
  if (seconds >= 120 && seconds < 3600) return `${Math.round(seconds / 60)} min`;
  const units = [[2 * 86400, "d", 86400, "h", 3600], [3600, "h", 3600, "min", 60], [60, "min", 60, "s", 1]];
  const [, unit, size, nextUnit, nextSize] = units.find(([least]) => seconds >= least);
  const rest = seconds % size;
  const more = rest >= seconds * 0.1 ? ` ${Math.floor(rest / nextSize)} ${nextUnit}` : "";
  return `${Math.floor(seconds / size).toLocaleString("en")} ${unit}${more}`;
}

// The same words as relative() of text.py, or with `isExact` as age().
function relative(moment, isExact) {
  const age = Math.trunc((Date.now() + skew - moment) / 1000);
  if (isExact && age >= 2 && age < 60) return `${age} s ago`;
  if (Math.abs(age) < 60) return age > -2 ? "just now" : `in ${-age} s`;
  const span = duration(Math.abs(age));
  return age > 0 ? `${span} ago` : `in ${span}`;
}

function showTimes(root = content) {
  for (const time of all("time", root)) {
    const moment = new Date(time.dateTime);
    const utc = `${moment.toISOString().slice(0, 19).replace("T", " ")} UTC`;
    const text = isSet("utc") && !time.closest(".value") ? utc : relative(moment, time.matches(".age"));
    const whole = time.matches(".age") ? `${text}.` : text; // a period outside would move every second
    if (time.textContent !== whole) time.textContent = whole;
    time.title = isSet("utc") ? utc : local.format(moment);
  }
  // A form sends the zone that its fields name.
  for (const name of all("[data-zone]", root)) if (name.textContent !== zone()) name.textContent = zone();
  for (const input of all("input[name=zone]", root)) input.value = zone();
}

// The cookies let the server write times so from the start, so that nothing moves when this script runs.
function chooseTimes() {
  document.cookie = `rdq-utc=true; path=/; samesite=lax; max-age=${isSet("utc") ? 365 * 86400 : 0}`;
  document.cookie = `rdq-zone=${zone()}; path=/; samesite=lax; max-age=${365 * 86400}`;
  showTimes();
}

// An update changes words and figures in place, and every box keeps its height. A part comes or goes
// only if the browser finds that this moves nothing. Otherwise it waits until one asks, as rows always
// do, and until then the buttons (data-acts) keep the `until` of what is shown.

let source, watchdog, waiting, isPaused, isBehind, buttons;
const term = (node) => node.matches?.(".facts > *") && (node.matches("dt") ? node : node.previousElementSibling).textContent;
const key = (node) => node.nodeName + (node.getAttribute?.("id") || node.dataset?.id || term(node) || [...node.classList ?? []].find((name) => name !== "card") || "");
const rowIds = (parent) => `${all(":scope > tr[id]", parent).map(key)}`;
const height = (box) => box.getBoundingClientRect().height;
const hasFocus = (node) => node.contains(document.activeElement);
const isSelected = (node) => !getSelection().isCollapsed && getSelection().containsNode(node, true);
const isPhrase = (box) => box.matches("p, td.num") || [...box.childNodes].some((node) => node.data?.trim());
const isOrHas = (node, selector) => node.matches?.(`${selector}, :has(${selector})`);

function keepHeight(box, before) {
  const growth = height(box) - before;
  if (Math.abs(growth) < 1 || getComputedStyle(box).display === "inline") return;
  Object.assign(box.style, growth > 0 ? { height: `${before}px`, overflow: "clip", overflowClipMargin: "content-box" } : { minHeight: `${before}px` });
  isBehind ||= growth > 0;
}

// Tries a change out and takes it back, before the browser paints.
function fits(parent, parts, come, gone) {
  if (!come.length && !gone.length) return true;
  if ([...come, ...gone].some((part) => isOrHas(part, ":is(tr[id], [data-acts])"))) return false;
  const around = [];
  for (let box = parent; content.contains(box); box = box.parentNode) around.push(...box.children);
  const places = () => `${around.filter((box) => !gone.includes(box)).map((box) => box.getBoundingClientRect()).map(({ x, y }) => [x, y].map(Math.round))}`;
  const [before, room] = [places(), gone.map(height)];
  parts.forEach((part, at) => come.includes(part) && (at ? parts[at - 1].after(part) : parent.prepend(part)));
  for (const part of gone) part.style.display = "none";
  come.forEach((part, at) => room[at] && part.matches("li, .notice") && keepHeight(part, room[at]));
  const after = places();
  for (const part of gone) part.style.display = "";
  for (const part of come) part.remove();
  return before === after;
}

function morphChildren(old, fresh, mayMove) {
  const spare = new Map([...old.childNodes].filter((child) => child.id !== "mistake").map((child) => [child, key(child)]));
  const pairs = [...fresh.childNodes].map((node) => {
    const name = key(node);
    const [child] = [...spare].find(([, other]) => other === name) ?? [node];
    spare.delete(child);
    return { child, node, name };
  });
  const parts = pairs.filter(({ node }) => node.tagName);
  const added = parts.filter(({ child, node }) => child === node);
  const gone = [...spare.keys()].filter((child) => !isOrHas(child, ".action[open]"));
  const children = (some) => some.map(({ child }) => child);
  if (mayMove || (rowIds(old) === rowIds(fresh) && fits(old, children(parts), children(added), gone.filter((node) => node.tagName)))) {
    for (const child of gone) child.remove();
    // Moving an element would take the focus from it, so only rows, which one has asked for, move.
    pairs.forEach(({ child, node }, at) => {
      const next = at ? pairs[at - 1].child.nextSibling : old.firstChild;
      if (next !== child && (child === node || !child.tagName || child.tagName === "TR")) old.insertBefore(child, next);
    });
    for (const { child, node } of pairs) morph(child, node, mayMove);
    return;
  }
  // If one of several parts with the same key has come or gone, only their words tell them apart.
  const unsure = [...spare.values(), ...added.map(({ name }) => name)];
  for (const child of [...old.children]) {
    const pair = parts.find((pair) => pair.child === child && !unsure.includes(pair.name));
    if (pair) morph(child, pair.node);
    else child.toggleAttribute("data-outdated", !parts.some(({ node, name }) => name === key(child) && node.textContent === child.textContent));
  }
  isBehind = true;
}

function morph(old, fresh, mayMove) {
  old.removeAttribute?.("data-outdated");
  if (old.isEqualNode(fresh)) return;
  if (!old.tagName) return isSelected(old) || (old.data = fresh.data);
  if (old.matches("details[open], noscript, [data-still]")) return;
  if (old.matches("form:not(.letters)") && (old.dataset.typed || hasFocus(old))) return;
  const isReworded = old.textContent !== fresh.textContent;
  if (!mayMove && old.matches("[data-acts]")) return isReworded ? (isBehind = true) : buttons.push([old, fresh]);
  mayMove ||= old.matches("svg, .unseen, details > :not(summary), [data-follows]");
  const before = mayMove || height(old);
  for (const { name } of [...old.attributes]) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (name !== "open" && old.getAttribute(name) !== value) old.setAttribute(name, value);
  const isText = isPhrase(old) || isPhrase(fresh);
  if (!isText || !isReworded || hasFocus(old) || isSelected(old) || one("form, input", old)) morphChildren(old, fresh, mayMove || isText);
  else if (old.matches("[role]")) old.replaceChildren(...fresh.childNodes); // a screen reader watches it
  else old.replaceWith(fresh);
  if (!mayMove && (isText || old.matches("li, .notice"))) keepHeight(old.isConnected ? old : fresh, before);
}

function update(html, asked) {
  const fresh = one("#content", parse(html));
  showTimes(fresh);
  document.title = fresh.dataset.title;
  [isBehind, buttons] = [false, []];
  // A page or a list that is empty fills at once: it has no row that somebody could be aiming at.
  const nothings = (root) => all(":scope > .empty, .nothing", root).map((each) => each.textContent);
  morph(content, fresh, asked || nothings(content).some((text) => !nothings(fresh).includes(text)));
  if (!isBehind) for (const pair of buttons) morph(...pair, true);
  waiting = isBehind && html;
  say(waiting ? "Page changed · show" : "Live · pause", waiting ? "accent" : "good");
}

function say(text, tone = "") {
  if (live.textContent !== text) live.textContent = text;
  live.className = tone;
  live.hidden = false;
}

function stale(why) {
  waiting = false;
  say(`Stale · ${why}`, "bad");
}

function listenIn(seconds, why) {
  clearTimeout(watchdog);
  watchdog = setTimeout(() => {
    if (why) stale(why);
    listen();
  }, seconds * 1000);
}

function disconnect() {
  source?.close();
  clearTimeout(watchdog);
}

function listen() {
  disconnect();
  if (document.hidden || isPaused) return say("Paused · resume");
  listenIn(30, "no answer");
  source = new EventSource(location.href);
  const hear = (name, seconds, act) => source.addEventListener(name, ({ data }) => {
    if (name !== "page") disconnect();
    if (seconds) listenIn(seconds, name === "page" && "no answer");
    act(data && JSON.parse(data));
  });
  hear("page", 30, update);
  hear("again", 0, listen);
  hear("end", 0, () => (live.hidden = !waiting));
  hear("stale", 3, stale);
  hear("error", 3, () => stale("no connection"));
}

if (content.dataset.live) {
  say("Live · pause", "good");
  listenIn(content.dataset.live);
  on("visibilitychange", listen);
  live.onclick = () => {
    if (waiting) return update(waiting, true);
    if (live.matches(".bad")) return location.reload();
    isPaused = !isPaused;
    listen();
  };
}

// The server says which statement a form would run with what is typed into it.

let previewing;
async function preview(form) {
  const shown = form?.method === "post" && one(".sql[open] > div", form);
  if (!shown || !form.dataset.typed) return;
  previewing?.abort();
  const { signal } = (previewing = new AbortController());
  shown.inert = true; // nobody should copy what is out of date
  await new Promise((resolve) => setTimeout(resolve, 200));
  const address = new URL(form.action);
  address.searchParams.set("preview", "sql");
  const answer = await fetch(address, { method: "POST", body: new URLSearchParams(new FormData(form)), signal }).catch(() => null);
  const html = answer?.status === 202 && (await answer.text().catch(() => null));
  if (signal.aborted) return;
  shown.replaceChildren(html ? parse(html) : "The statement appears when the form can be sent.");
  shown.inert = false;
}

on("toggle", ({ target }) => {
  if (target.open) one(".menu", target)?.scrollIntoView({ block: "nearest" });
  preview(target.closest("form"));
});
on("input", ({ target }) => {
  if (target.form) target.form.dataset.typed = "yes";
  preview(target.form);
  if (target.matches("[data-all]")) for (const box of all(".tick input", target.form)) box.checked = target.checked;
  if (target.closest("#palette")) {
    for (const link of all("#palette a")) link.hidden = !link.text.toLowerCase().startsWith(target.value.toLowerCase());
  }
  if (target.dataset.setting) {
    settings[`rdq-${target.dataset.setting}`] = `${target.checked}`;
    chooseTimes();
  }
});

on("submit", (event) => {
  const place = event.target.closest("#palette") && one("#palette a:not([hidden])");
  if (place) event.preventDefault(), place.click();
});

function closeMenus(except) {
  for (const menu of all(".action[open], .me[open]")) menu.open = menu.contains(except);
}

async function copy(button) {
  try {
    await navigator.clipboard.writeText(button.dataset.copy || button.previousElementSibling.textContent);
    button.dataset.said = "Copied";
  } catch {
    button.dataset.said = "Refused";
  }
  setTimeout(() => delete button.dataset.said, 1500);
}

on("click", (event) => {
  const { target } = event;
  const opens = target.closest("[data-opens]")?.dataset.opens;
  if (opens || (event.detail > 1 && target.matches("[method=post] button"))) event.preventDefault();
  closeMenus(target);
  if (opens) one(`#${opens}`).showModal();
  if (target.matches("dialog")) target.close();
  if (target.matches("[data-copy]")) copy(target);
});

// Keys. None of them changes anything in the database.

function step(places, by) {
  const at = places.findIndex((place) => place.contains(document.activeElement));
  const next = places[Math.max(at + by, 0)];
  (next && (one("a", next) ?? next))?.focus();
}

function shortcut({ key, target, ctrlKey, metaKey, altKey }, before) {
  const by = { ArrowDown: 1, ArrowUp: -1 }[key];
  if (one("dialog[open]")) return by && (() => step(all("#palette :is(input, a:not([hidden]))"), by));
  if (key === "Escape") return () => (target.closest(".menu")?.previousElementSibling.focus(), closeMenus(null));
  if (isSet("no-keys") || altKey || !live) return null;
  const search = () => one("#palette").showModal();
  if (ctrlKey || metaKey) return key === "k" && search;
  if (target.matches("input:not([type=checkbox]), textarea, select")) return null;
  const place = before === "g" && all("[data-key]").find((link) => link.dataset.key === key);
  return place ? () => place.click() : {
    "/": search,
    "?": () => one("#help").showModal(),
    j: () => step(all("tbody tr:has(a)"), 1),
    k: () => step(all("tbody tr:has(a)"), -1),
    x: () => one("tr:focus-within .tick input")?.click(),
  }[key];
}

let lastKey;
on("keydown", (event) => {
  const act = shortcut(event, lastKey);
  lastKey = event.key;
  if (act) event.preventDefault(), act();
});

for (const box of all("[data-setting]")) box.checked = isSet(box.dataset.setting);
chooseTimes();
setInterval(showTimes, 10_000);
setInterval(() => all(":has(> .age)").forEach((box) => showTimes(box)), 1000);
