"""Tells MkDocs which files of the checkout make up the manual, and in which order.

The pages stay where they are, so their links work in a checkout and on the site. The navigation is
the lists of doc/README.md. Each other file that a page links to becomes a page, too.
"""

import json
import os
import re
from pathlib import Path

from mkdocs.structure.files import File, InclusionLevel

ROOT = Path(__file__).resolve().parents[2]
INDEX = "doc/README.md"
LINK = re.compile(r"(?<=\]\()[^)#:\s]+(?=[)#])")  # the path of a link that has no scheme
FENCE = re.compile(r"^( *```)(\w+).*$", re.M)
ALERT = re.compile(r"^> \[!(\w+)\]\n((?:>.*\n)+)", re.M)  # GitHub's form of an admonition
LANGUAGES = {"signature": "sql", "conf": "ini"}
UNUSED = re.compile(r"/lunr/|\.map$")  # of the theme: search in other languages, and source maps
IMAGES = (".png", ".svg")


def read(path):
    return (ROOT / path).read_text(encoding="utf-8")


def matching(pattern):
    return sorted(str(path.relative_to(ROOT)) for path in ROOT.glob(pattern))


def target(page, link):
    return os.path.normpath(os.path.join(os.path.dirname(page), link))


def is_source(path):
    """Whether the path is a directory, or a file that a browser would not show by itself."""
    return (ROOT / path).exists() and not path.endswith((".md", *IMAGES))


def source_page(path):
    if (ROOT / path).is_dir():
        names = sorted(entry.name for entry in (ROOT / path).iterdir())
        body = "\n".join(f"- `{name}`" for name in names)
    else:
        body = f"``````text\n{read(path)}``````"
    return f"# {path}\n\n{body}\n"


def admonition(alert):
    return f"!!! {alert[1].lower()}\n" + re.sub(r"^> ?", "    ", alert[2], flags=re.M)


def on_config(config):
    sections = {"Libraries": matching("clients/*/README.md")}
    for title, items in re.findall(r"^(\w.*):\n\n((?:[- ] .*\n)+)", read(INDEX), re.M):
        sections[title] = [target(INDEX, to) for to in LINK.findall(items) if to.endswith(".md")]
    listed = sum(sections.values(), [INDEX])
    others = ["tools/web/README.md", *matching("examples/*/README.md"), *matching("doc/*.md")]
    sections["More"] = [page for page in others if page not in listed]
    config.nav = [{"Introduction": ["README.md", INDEX]}, *({k: v} for k, v in sections.items())]


def on_files(files, config):
    """Adds the pages, and what they link to. MkDocs reports a link to a file that does not exist."""
    for file in [file for file in files if UNUSED.search(file.src_uri)]:
        files.remove(file)
    listed = [page for part in config.nav for page in sum(part.values(), [])]
    waiting, seen = [*listed, config.theme["favicon"]], set()
    while waiting:
        path = waiting.pop()
        if path in seen or not (ROOT / path).exists():
            continue
        seen.add(path)
        if is_source(path):
            file = File.generated(config, f"{path}.md", content=source_page(path))
        else:
            file = File(path, str(ROOT), config.site_dir, use_directory_urls=False)
        if path not in listed:
            file.inclusion = InclusionLevel.NOT_IN_NAV
        files.append(file)
        if path.endswith(".md"):
            waiting += (target(path, link) for link in LINK.findall(read(path)))


def on_page_markdown(markdown, page, **_):
    def link(found):
        is_page = not is_source(target(page.file.src_uri, found[0]))
        return found[0] if is_page else f"{found[0].rstrip('/')}.md"

    if page.file.inclusion == InclusionLevel.NOT_IN_NAV:
        page.meta["search"] = {"exclude": True}
    if page.file.generated_by:
        return markdown
    # The words after the language of a block are for test/docs/examples.py.
    markdown = FENCE.sub(lambda found: found[1] + LANGUAGES.get(found[2], found[2]), markdown)
    return LINK.sub(link, ALERT.sub(admonition, markdown))


def on_post_build(config):
    """Lets the search work without a web server: there, a Worker cannot start from a file."""
    site = Path(config.site_dir)
    (worker,) = site.glob("assets/javascripts/workers/search.*.min.js")
    source = json.dumps(worker.read_text(encoding="utf-8"))
    (site / config.extra["polyfills"][0]).write_text(
        "window.Worker = class extends Worker {\n"
        f"  constructor() {{ super(URL.createObjectURL(new Blob([{source}]))); }}\n"
        "};\n"
    )
