"""What a browser can tell about the page that it shows."""

import subprocess
from pathlib import Path

from playwright.sync_api import Page

AXE = "axe-core@4.14.2"

_FINDINGS = """async options => {
  const {violations} = await axe.run({...options, resultTypes: ["violations"], preload: false});
  return violations.map(({id, nodes: [node]}) => `${id}: ${node.html} ${node.failureSummary}`);
}"""
_SHIFTS = """async () => {
  for (const _ of [1, 2]) await new Promise(requestAnimationFrame);
  const observer = new PerformanceObserver(() => {});
  observer.observe({type: "layout-shift", buffered: true});
  return observer.takeRecords().map(({value, sources}) =>
    `${value}: ${sources.map(({node}) => (node?.outerHTML ?? node?.data)?.slice(0, 70))}`);
}"""
_COST = """async () => {
  const painted = await new Promise(resolve => new PerformanceObserver(list =>
    list.getEntriesByName("first-contentful-paint").forEach(entry => resolve(entry.startTime))
  ).observe({type: "paint", buffered: true}));
  const bytes = performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0);
  return [Math.round(painted), bytes];
}"""
_OVERFLOW = """() => [document.documentElement, ...document.querySelectorAll(".scroll")]
  .filter(box => box.scrollWidth > box.clientWidth)
  .map(box => `${box.ariaLabel ?? "the page"} is ${box.scrollWidth} px wide`)"""


def fetch_axe(folder: Path) -> str:
    """Return the source of axe-core. Without npm, this fails and does not skip."""
    options = ["--ignore-scripts", "--no-audit", "--prefer-offline", "--silent"]
    subprocess.run(["npm", "install", *options, "--prefix", folder, AXE], check=True)
    return (folder / "node_modules/axe-core/axe.min.js").read_text(encoding="utf-8")


def barriers(page: Page, axe: str) -> list[str]:
    """Return what axe finds. The dark scheme changes only colours, so it gets only their rules."""
    page.evaluate(f"window.axe || (() => {{ {axe}\n }})(); null")
    light = page.evaluate(_FINDINGS, {"rules": {"target-size": {"enabled": True}}})
    page.emulate_media(color_scheme="dark")
    dark = page.evaluate(_FINDINGS, {"runOnly": ["color-contrast", "link-in-text-block"]})
    page.emulate_media(color_scheme="light")
    return [*light, *(f"dark {finding}" for finding in dark)]


def shifts(page: Page) -> list[str]:
    """Return each layout shift since the page began to load, with what moved."""
    return list(page.evaluate(_SHIFTS))


def cost(page: Page) -> list[int]:
    """Return the milliseconds until the first contentful paint, and the bytes that were sent."""
    return list(page.evaluate(_COST))


def overflow(page: Page) -> list[str]:
    """Return what scrolls sideways on a phone of 320 px: the page, or one of its tables."""
    before = page.viewport_size
    assert before
    page.set_viewport_size({"width": 320, "height": 640})
    found = list(page.evaluate(_OVERFLOW))
    page.set_viewport_size(before)
    return found
