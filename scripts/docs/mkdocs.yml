# The manual as a site. `make docs` builds it, and hooks.py adds the pages and their order.
site_name: jobq
docs_dir: static
site_dir: ../../doc/_site
hooks: [hooks.py]

strict: true
validation:
  links:
    not_found: warn
    anchors: warn
    absolute_links: warn
    unrecognized_links: warn

theme:
  name: material
  font: false # the fonts would come from another host
  favicon: tools/web/page/icon.svg
  icon:
    logo: material/format-align-left
  palette:
    - media: "(prefers-color-scheme: light)"
      primary: white
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
  features: [content.code.copy, navigation.footer, navigation.sections, search.highlight]
extra_css: [site.css]
extra:
  generator: false
  # The plugin offline takes a script from another host, unless one here has "iframe-worker" in its name.
  polyfills: [instead-of-iframe-worker.js]

plugins:
  - search:
      separator: '[\s\-,:!=\[\]()"`/]+|\.(?!\d)'
  - offline

markdown_extensions:
  - admonition
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      # The anchors are those that the pages have on a Git host.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }
