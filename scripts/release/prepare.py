"""Prepares a release: commits its version, date, contact and installation instructions.

    python3 scripts/release/prepare.py https://github.com/OWNER/jobq security@example.org 1.0.0-rc2

Run it for every release. Until the version is tagged, you can run it again to correct the URL or
contact. To correct the version, drop the commit first.
"""

import argparse
import os
import re
import subprocess
import sys
from datetime import UTC, datetime
from email.utils import format_datetime
from pathlib import Path

RELEASES = "src/sql/releases.txt"
QUICK_START = "doc/get-started/quick-start.md"
TUTORIAL = "doc/get-started/tutorial.md"
DEMOS = "doc/get-started/demos.md"
INSTALLATION = "doc/operations/installation.md"
NODE_README = "clients/node/README.md"
PYTHON_README = "clients/python/README.md"
GO_README = "clients/go/README.md"

DOWNLOADS = """\
## Download a release

Each release has Debian packages, Docker images and a portable archive, so you can skip the build
commands on this page. For example, on Debian 13:

```shell suite=dist
release={url}/releases/download/v{version}
curl -fLO "$release/postgresql-17-jobq_{version}_trixie_amd64.deb"
sudo apt-get install -y ./postgresql-17-jobq_*.deb
```

Then [load the extension](#load-the-extension). For Docker, download
`jobq-image-{version}-pg17-amd64.tar.gz` from the same place, pass it to `docker load -i`, and use
the name that it prints. There are images for PostgreSQL 18 and 19, too. For the development server
or your own build, get a checkout:

```shell untested
git clone --branch v{version} {url}.git jobq
```

With a release candidate, install the same version of the library.

"""

NEXT_STEPS = """\
Committed jobq {version}. What is left to do:

- Review the commit and the top of CHANGELOG.md, and run the tests that "Release" in
  CONTRIBUTING.md lists.
- Push the commit to {url}.
  Run the release workflow by hand, which builds everything but publishes nothing.
- Publish the GitHub release, the Go module and the manual:
    git tag v{version} && git push origin v{version}
- Download the release's files, and upload the packages. The installation instructions don't work
  until you do.
    npm publish --tag {npm_tag} ./jobq-client-{version}.tgz
    twine upload jobq_client-*
  Upload jobq-{version}.zip to PGXN.
"""

FIRST_STEPS = """\
As this is the first tagged release:

- Before you push, check that the contact receives mail, and that the name jobq-client is yours or
  still free on npm and PyPI.
- Before you tag, change the repository settings that CONTRIBUTING.md lists.
- Once the workflow has run, correct what CONTRIBUTING.md, doc/reference/platforms.md and the
  workflows say has never run.
"""


def fail(message):
    sys.exit(f"error: {message}")


def git(*arguments):
    result = subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode:
        fail(f"git {arguments[0]} failed")
    return result.stdout.splitlines()


def find(path, pattern):
    return re.search(pattern, Path(path).read_text(), re.M)[1]


def replace(path, pattern, replacement, count=0, required=True):
    text, matches = re.subn(pattern, replacement, Path(path).read_text(), count=count, flags=re.M)
    if matches:
        Path(path).write_text(text)
    elif required:
        fail(f"nothing in {path} matches {pattern}, so this script needs an update")


def set_line(path, after, key, value):
    """Sets the line that starts with `key`, which goes below the lines that start with `after`."""
    replace(path, rf"^({after}.*\n)(?:{re.escape(key)}.*\n)?", rf"\1{key}{value}\n")


def version_order(version):
    number, _, candidate = version.partition("-rc")
    return [*map(int, number.split(".")), int(candidate) if candidate else sys.maxsize]


def parse_arguments():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("url", help="the repository's address")
    parser.add_argument("contact", help='for security reports: EMAIL, or "NAME <EMAIL>"')
    parser.add_argument("version", help="such as 1.0.0-rc2 or 1.0.0")
    arguments = parser.parse_args()

    url = arguments.url.rstrip("/").removesuffix(".git")
    if not re.fullmatch(r"https://[a-z0-9-]+(\.[a-z0-9-]+)+(/\w[\w.-]*)+", url, re.A):
        fail(f'the URL must look like https://github.com/OWNER/jobq, but is "{arguments.url}"')
    contact = arguments.contact
    if "<" not in contact:
        contact = f"The jobq authors <{contact}>"
    if not re.fullmatch(r"\w[\w .'-]* <[\w.+-]+@[\w-]+(\.[\w-]+)+>", contact):
        fail(f'the contact must be EMAIL or "NAME <EMAIL>", but is "{arguments.contact}"')
    # Go needs another module path for 2.0, and both Go and npm would sort rc10 before rc2.
    if not re.fullmatch(r"1(\.(0|[1-9][0-9]*)){2}(-rc[1-9])?", arguments.version):
        fail(f'the version must be 1.N.N, or 1.N.N-rc1 to -rc9, but is "{arguments.version}"')
    return url, contact, arguments.version


def set_version(version, released, tagged):
    old = find("jobq.control", r"^default_version = '(.*)'")
    for path in (
        "jobq.control",
        "clients/go/report.go",
        "clients/node/src/worker/report.ts",
        "clients/python/src/jobq/_worker/report.py",
    ):
        replace(path, rf"(version = ['\"]|(?:Version|VERSION) = ['\"]){old}", rf"\g<1>{version}")
    for path in ("META.json", "clients/node/package.json", "clients/node/package-lock.json"):
        ours = r'"(?:name": "jobq-client"|description": .*|docfile": .*),\s*"version": "'
        replace(path, rf"({ours}){old}", rf"\g<1>{version}")
    status = "testing" if "-" in version else "stable"
    replace("META.json", r'("release_status": )"\w+"', rf'\1"{status}"')
    python_version = version.replace("-", "")
    replace("clients/python/pyproject.toml", "^version = .*", f'version = "{python_version}"')
    replace("debian/changelog", r"\A.*;", f"jobq ({version.replace('-', '~')}) unstable;")

    if version not in tagged:
        replace(RELEASES, r"\Z", f"{version} v{version}\n")
    if old not in (*released, version):
        for script in Path("src/sql/updates").glob(f"*--{old}.sql"):
            git("mv", script, str(script).removesuffix(f"{old}.sql") + f"{version}.sql")

    heading = f"## {version} - {datetime.now(UTC):%F}"
    top = find("CHANGELOG.md", r"^## (\S+)")
    if top in released and top != version:
        replace("CHANGELOG.md", "^## ", f"{heading}\n\nNo user-visible changes.\n\n## ", count=1)
    else:
        replace("CHANGELOG.md", "^## .*", heading, count=1)

    if "-" not in version:
        replace("README.md", r"a\s+release\s+candidate", "new", required=False)
        page = "doc/get-started/is-jobq-for-you.md"
        replace(page, "jobq is a release candidate", "jobq is new", required=False)


def set_contact(contact):
    replace("SECURITY.md", r"(vulnerabilities privately to )(?:.+\n)+", rf"\g<1>{contact}.\n")
    replace("META.json", '"maintainer": ".*"', f'"maintainer": "{contact}"')
    replace("debian/control.in", "^Maintainer: .*", f"Maintainer: {contact}")
    signature = f" -- {contact}  {format_datetime(datetime.now(UTC))}"
    replace("debian/changelog", "^ -- .*", signature, count=1)


def set_url(url, version):
    repository = f'"type": "git", "url": "{url}.git"'
    resources = f'{{ "homepage": "{url}", "repository": {{ {repository}, "web": "{url}" }} }},'
    set_line("META.json", '\t"license"', '\t"resources": ', resources)
    repository = f'{{ "type": "git", "url": "git+{url}.git", "directory": "clients/node" }},'
    set_line("clients/node/package.json", '\t"license"', '\t"repository": ', repository)
    set_line("clients/python/pyproject.toml", "license = ", "urls = ", f'{{ Source = "{url}" }}')
    set_line("debian/control.in", "Standards-Version: ", "Homepage: ", url)
    label = "LABEL org.opencontainers.image"
    set_line("Dockerfile", f"{label}.title", f"{label}.source=", url)

    # npm and PyPI show these pages outside the repository, where relative links are dead.
    for page in (NODE_README, PYTHON_README):
        link = r"\]\((\.\./\.\./|https://[^)]+?/blob/v1\.[^/]+/)"
        replace(page, link, f"]({url}/blob/v{version}/")
    section = DOWNLOADS.format(url=url, version=version)
    replace(INSTALLATION, r"^(## Download a release\n(?:.*\n)*?)?(?=## Docker\n)", section, count=1)


def use_published_libraries():
    """Replaces the instructions for installing the libraries from a checkout."""
    for page in (QUICK_START, TUTORIAL, NODE_README):
        replace(page, r'^\(cd .* &&\n +(npm install .*)"\./\$\(npm pack .*', r"\1jobq-client")
    for page in (QUICK_START, TUTORIAL, DEMOS, PYTHON_README):
        replace(page, r'pip install "[\w./]*clients/python\[', 'pip install "jobq-client[')
    for page in (QUICK_START, TUTORIAL, GO_README):
        replace(page, r"^go mod edit -replace=.*\n(go get jobq)@v0\.0\.0", r"\1")
    for page in (QUICK_START, TUTORIAL):
        link = r"[\g<0>](../operations/installation.md#download-a-release)"
        replace(page, r"`jobq`\scheckout", link, count=1)
    replace(QUICK_START, r"^The libraries aren't published yet(?:.+\n)+\n", "")
    replace(NODE_README, r"\. The package, .* isn't published(?:.+\n)+", ".\n")
    replace(NODE_README, r"^Commit the resulting(?:.+\n)+\n", "")
    replace(PYTHON_README, r"\. It isn't\spublished(?:.+\n)+", ".\n")
    replace(GO_README, r"\. The module isn't published(?:.+\n)+", ".\n")


def set_go_module(module):
    """Renames the module. Imports get an explicit name, because the path doesn't end in "jobq"."""
    old = re.escape(find("clients/go/go.mod", "^module (.*)"))
    edits = [
        ("*go.mod", rf"^(module |replace |require |\t){old}(?= |$|/test$)", rf"\g<1>{module}"),
        ("*.go *.md", rf'^(import |\t)(?:jobq )?"{old}"$', rf'\1jobq "{module}"'),
        ("*.go", rf'(^\t"|\.Import\("){old}(?="\)|/test/|/internal/)', rf"\g<1>{module}"),
        ("*.md", rf"^go get {old}(?= |$)", f"go get {module}"),
        ("*.sh", rf'(-replace="?|-require="?){old}(?=[=@])', rf"\g<1>{module}"),
    ]
    for globs, pattern, replacement in edits:
        for path in git("ls-files", *globs.split()):
            replace(path, pattern, replacement, required=False)


def main():
    url, contact, version = parse_arguments()
    os.chdir(Path(__file__).resolve().parents[2])
    released = re.findall(r"^\d\S*", Path(RELEASES).read_text(), re.M)
    tagged = re.findall(r"^(\d\S*) v", Path(RELEASES).read_text(), re.M)
    if git("status", "--porcelain", "--untracked-files=no"):
        fail("commit your changes first")
    if git("tag", "--list", f"v{version}"):
        fail(f"{version} is already tagged")
    if version_order(version) < version_order(released[-1]):
        fail(f"{version} is older than {released[-1]}, the last version in {RELEASES}")
    if version in released and version != find("jobq.control", r"^default_version = '(.*)'"):
        fail(f"{version} was released with other SQL objects; see {RELEASES}")

    try:
        if not tagged:
            use_published_libraries()
        set_version(version, released, tagged)
        set_contact(contact)
        set_url(url, version)
        set_go_module(f"{url.removeprefix('https://')}/clients/go")
        git("commit", "--all", "--allow-empty", "--message", f"Release {version}")
    finally:
        git("reset", "--hard")  # after an error, this undoes our edits

    # Until there is a final release, a plain "npm install" must get the latest candidate.
    is_preview = "-" in version and any("-" not in release for release in released)
    print(NEXT_STEPS.format(url=url, version=version, npm_tag="next" if is_preview else "latest"))
    if tagged in ([], [version]):
        print(FIRST_STEPS)


main()
