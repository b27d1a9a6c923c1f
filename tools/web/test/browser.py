"""A headless Chromium wrapper that locates elements as a user would, by role and visible text."""

import os
import time
from pathlib import Path

from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import Select

TIMEOUT_SECONDS = 60 * int(os.environ.get("JOBQ_TIMEOUT_SCALE", "1"))

AXE = Path(__file__).parent / "node_modules/axe-core/axe.min.js"

# The CSS selector for each element role.
ROLE_SELECTORS = {
    "alert": "[role=alert]",
    "button": "button, summary",
    "cell": "td, tbody th",
    "dialog": "dialog",
    "disabled": "[aria-disabled]",
    "heading": "h1, h2, h3",
    "img": "[role=img]",
    "link": "a",
    "row": "tbody tr, .problem, .span",
    "status": "[role=status]",
    "textbox": "input, textarea",
    "combobox": "select",
    "checkbox": "input[type=checkbox]",
}

# Filter in the browser to avoid a round trip per element. Form fields are matched by their label.
FIND_SCRIPT = """
const [within, candidates, words, exactFirst] = arguments;
const name = e => e.matches('input, textarea, select')
    ? e.ariaLabel ?? e.labels[0]?.innerText ?? '' : e.ariaLabel ?? e.innerText ?? e.textContent;
const found = [...(within ?? document).querySelectorAll(candidates)].filter(
    e => e.checkVisibility() && name(e).includes(words));
return exactFirst ? [found.find(e => name(e).trim() === words) ?? found[0]] : found;
"""


# The dashboard's refresh interval is 200 times its query time, which can reach a minute on a busy
# machine. Cap that timer to keep the tests fast. Tests also click faster than people do, so turn
# off the double-click timer. A test can instead collect its callbacks in window.clickTimers.
FAST_REFRESH_SCRIPT = """
const later = setTimeout;
window.setTimeout = (f, ms) => {
    if (f.name === 'forgetClick') return window.clickTimers ? clickTimers.push(f) : f();
    return later(f, f.name === 'refresh' ? Math.min(ms, 500) : ms);
};
"""


def until(condition, what):
    """Polls until condition() is truthy and returns its value. `what` is the timeout message."""
    end = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            value = condition()
        except StaleElementReferenceException:
            value = None
        if value:
            return value
        if time.monotonic() > end:
            raise AssertionError(f"timed out after {TIMEOUT_SECONDS} s: {what}")
        time.sleep(0.03)


class Browser:
    def __init__(self):
        options = webdriver.ChromeOptions()
        # Bypass the /usr/bin wrapper script, which doesn't forward signals and would leave the
        # browser running after the tests.
        options.binary_location = "/usr/lib/chromium/chromium-headless-shell"
        for argument in (
            "--no-sandbox",
            "--disable-dev-shm-usage",
            "--disable-gpu",
            "--disable-extensions",
            "--renderer-process-limit=1",
            "--disable-background-networking",
            "--disable-component-update",
        ):
            options.add_argument(argument)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(service=Service("/usr/bin/chromedriver"), options=options)
        self.driver.execute_cdp_cmd(
            "Page.addScriptToEvaluateOnNewDocument", {"source": FAST_REFRESH_SCRIPT}
        )
        self.driver.set_script_timeout(TIMEOUT_SECONDS)
        self.set_viewport(1360, "light")

    def close(self):
        self.driver.quit()

    def set_viewport(self, width, color_scheme, height=800):
        """Sets the viewport size and color scheme. Narrow viewports emulate a touch device."""
        self.driver.execute_cdp_cmd("Emulation.setTouchEmulationEnabled", {"enabled": width < 700})
        self.driver.execute_cdp_cmd(
            "Emulation.setDeviceMetricsOverride",
            {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 700},
        )
        self.driver.execute_cdp_cmd(
            "Emulation.setEmulatedMedia",
            {"features": [{"name": "prefers-color-scheme", "value": color_scheme}]},
        )

    def open(self, url):
        self.driver.get(url)

    def show(self, url, screen):
        """Navigates to a screen and waits until it has rendered."""
        self.driver.get(f"{url}#{screen}")
        shown = "return document.querySelector('#main').dataset.screen"
        until(lambda: self.driver.execute_script(shown) == f"#{screen}", f"{screen} did not load")

    def find_all(self, role, words="", within=None):
        """Returns the visible elements with this role whose label or text contains `words`."""
        return self.driver.execute_script(FIND_SCRIPT, within, ROLE_SELECTORS[role], words, False)

    def find(self, role, words, within):
        """Like find_all(), but returns one element, preferring an exact match, or None."""
        return self.driver.execute_script(FIND_SCRIPT, within, ROLE_SELECTORS[role], words, True)[0]

    def get(self, role, words="", within=None):
        """Waits for a matching element to appear, and returns it."""
        return until(
            lambda: self.find(role, words, within), f"found no {role} containing {words!r}"
        )

    def wait_until_gone(self, role, words):
        until(
            lambda: not self.find_all(role, words),
            f"the {role} containing {words!r} did not disappear",
        )

    def click(self, words, within=None):
        """Clicks a button or link, retrying if a refresh replaces the element."""

        def clicked():
            found = self.find("button", words, within) or self.find("link", words, within)
            if found:
                found.click()
            return found

        until(clicked, f"found no button or link labeled {words!r}")

    def confirm(self, words, within=None):
        """Clicks a button and accepts its confirmation dialog."""
        self.click(words, within)
        self.click(words, self.get("dialog"))

    def send_keys(self, *keys):
        """Sends keystrokes to the focused element."""
        ActionChains(self.driver).send_keys(*keys).perform()

    def focused(self):
        """Returns the focused element's label, and asserts that its focus ring is visible."""
        name, shown = self.driver.execute_script("""
            const e = document.activeElement, style = getComputedStyle(e);
            const box = e.getBoundingClientRect();
            return [e.ariaLabel ?? e.labels?.[0]?.innerText ?? e.innerText.trim(),
                style.outlineStyle !== 'none' && parseFloat(style.outlineWidth) >= 2
                    && e.checkVisibility({ visibilityProperty: true })
                    && box.top >= 0 && box.bottom <= innerHeight];
            """)
        assert shown, f"{name!r} has no visible focus indicator"
        return name.split("\n")[0].strip()

    def tab_back(self):
        actions = ActionChains(self.driver)
        actions.key_down(Keys.SHIFT).send_keys(Keys.TAB).key_up(Keys.SHIFT).perform()

    def tab_to(self, words, limit=40):
        """Tabs to the element labeled `words`, and returns the labels visited on the way."""
        passed = []
        while words not in (passed or [""])[-1]:
            assert len(passed) < limit, f"Tab never reached {words!r}; it visited {passed}"
            self.send_keys(Keys.TAB)
            passed.append(self.focused())
        return passed[:-1]

    def move_focus_away(self):
        """Clicks a heading, because stale rows aren't removed while hovered or focused."""
        self.get("heading").click()

    def hover(self, element):
        ActionChains(self.driver).move_to_element(element).perform()

    def count(self, selector):
        return len(self.driver.find_elements("css selector", selector))

    def fill(self, label, text):
        box = self.get("textbox", label)
        box.clear()
        box.send_keys(text)

    def select_option(self, label, words):
        Select(self.get("combobox", label)).select_by_visible_text(words)

    def text(self):
        return self.driver.execute_script("return document.body.innerText.replaceAll('\\t', ' ')")

    def wait_for_text(self, words):
        until(lambda: words in self.text(), f"the screen does not show {words!r}")

    def log(self):
        """Returns the browser console messages logged since the previous call."""
        return [entry["message"] for entry in self.driver.get_log("browser")]

    def clear_cookies(self):
        self.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})

    def set_cookie(self, url, cookie):
        name, value = cookie.split("=")
        self.driver.execute_cdp_cmd("Network.setCookie", {"url": url, "name": name, "value": value})

    def sign_in(self, url, role, password="secret"):
        self.driver.get(url)
        self.fill("Role", role)
        self.fill("Password", password)
        self.click("Sign in")
        self.get("button", role)

    def accessibility_violations(self):
        """Runs axe-core and returns its violations, each with up to three offending elements."""
        if not self.driver.execute_script("return 'axe' in window"):
            self.driver.execute_script(AXE.read_text())
        return self.driver.execute_async_script("""
            const [done] = arguments;
            const text = v => [v.help, ...v.nodes.slice(0, 3).map(n => n.html + n.failureSummary)];
            axe.run(document, { resultTypes: ['violations'] }).then(
                found => done(found.violations.map(text)));
            """)

    def horizontal_overflow(self):
        """Returns how far the page overflows the viewport horizontally, in pixels."""
        return self.driver.execute_script("""
            const page = document.documentElement;
            return page.scrollWidth - page.clientWidth;
            """)

    def clipped_tables(self):
        """Returns the label of each table that has to be scrolled sideways, and by how much."""
        return self.driver.execute_script("""
            return [...document.querySelectorAll('.scroll:has(table)')]
                .map(e => [e.ariaLabel, e.scrollWidth - e.clientWidth]).filter(([, n]) => n > 0);
            """)

    def in_view(self, element):
        """Returns true if the whole element is visible without horizontal scrolling."""
        return self.driver.execute_script(
            """
            const [e] = arguments;
            return e.getBoundingClientRect().right <= innerWidth && e.scrollWidth <= e.clientWidth;
            """,
            element,
        )

    def overlap(self, selector):
        """Returns true if any visible element matching `selector` overlaps its neighbor."""
        return self.driver.execute_script(
            """
            return [...document.querySelectorAll(arguments[0])]
                .map(e => e.getBoundingClientRect()).filter(box => box.width > 0)
                .some((box, i, all) => i > 0 && box.left < all[i - 1].right + 4);
            """,
            selector,
        )

    def height(self):
        """Returns the full page height, in pixels."""
        return self.driver.execute_script("return document.documentElement.scrollHeight")

    def screenshot(self, path):
        # Wait for the charts to redraw, which happens one frame after a resize.
        self.driver.execute_async_script(
            "requestAnimationFrame(() => requestAnimationFrame(arguments[0]))"
        )
        self.driver.save_screenshot(path)
