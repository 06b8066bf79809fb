"""The documentation's pictures. ``make reference`` names their folder in RDQ_TEST_PICTURES."""

import os
from io import BytesIO
from pathlib import Path

from PIL import Image

from tests.support.browsers import Tabs
from tests.support.servers import Api
from tests.support.shop import main_pages
from tools.demo import history


def test_the_documentation_has_each_main_page_in_light_and_dark(
    console: Api, tabs: Tabs, tmp_path: Path
) -> None:
    site, kept = console.site, os.environ.get("RDQ_TEST_PICTURES")
    folder, window = Path(kept or tmp_path), {"width": 1280, "height": 760}
    role, scale = site.role("operator"), 2 if kept else 1
    page = tabs.open(console, role, history.ADA, viewport=window, device_scale_factor=scale)
    for name, address in main_pages(site).items():
        history.show_runners(site.db)
        page.goto(address)
        assert page.locator(".problem").count() == 0, name
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            path = folder / f"{name}-{scheme}.png"
            picture = page.screenshot(path=path)
            if kept:  # with a palette, the file is less than half as large
                colours = Image.open(BytesIO(picture)).convert("RGB")
                colours.quantize(256, Image.Quantize.MAXCOVERAGE).save(path, optimize=True)
            assert path.name in (history.ROOT / "docs/operate/console.md").read_text()
