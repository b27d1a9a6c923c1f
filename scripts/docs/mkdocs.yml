# Zensical's settings for the manual. stage.py fills the directory "pages" and adds the navigation.
site_name: jobq
docs_dir: pages
site_dir: site
strict: true

theme:
  font: false # avoid loading fonts from a third-party host
  favicon: assets/icon.svg
  logo: assets/icon.svg
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
  features: [content.code.copy, content.tabs.link, navigation.footer, navigation.tabs, toc.follow]
extra_css: [assets/site.css]
extra:
  generator: false
  polyfills: [assets/iframe-worker.js] # lets the search work without a web server

plugins:
  - search:
      # Unlike the default separator, this doesn't split names such as stuck_after.
      separator: '[\s\-,:!=\[\]()\\"`/]+|\.(?!\d)'
  - offline
  - callouts
  - mkdocstrings:
      handlers:
        python:
          paths: [python]
          options:
            filters: ["!^_", "!^(inside|as_children|arguments|result_of|Transport)$"]
            inherited_members: true
            merge_init_into_class: true
            separate_signature: true
            show_overloads: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

markdown_extensions:
  - admonition
  - attr_list
  - pymdownx.escapeall
  - pymdownx.highlight
  - pymdownx.tasklist
  - pymdownx.tabbed:
      alternate_style: true
  - pymdownx.superfences:
      preserve_tabs: true
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
  - toc:
      permalink: true
      toc_depth: 3
      # Use the same anchors as GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }
