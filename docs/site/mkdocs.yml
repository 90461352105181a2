# Zensical's settings. build.py adds the navigation, and copies this file beside the pages.
site_name: Ringfleet
site_url: https://ringfleet.github.io/ringfleet/
repo_url: https://github.com/ringfleet/ringfleet
edit_uri: ""
docs_dir: pages
site_dir: html
strict: true
validation:
  links: { not_found: warn, anchors: warn }

theme:
  font: false
  features: [content.code.copy, navigation.footer, navigation.top, search.highlight, toc.follow]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

# Only what GitHub has too, with its anchors.
markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            # It only parses the source, so the native module need not be built.
            allow_inspection: false
            docstring_section_style: list
            docstring_options: { returns_multiple_items: false, returns_named_value: false }
            filters: ["!^_"]
            inherited_members: true
            members_order: source
            merge_init_into_class: true
            line_length: 88
            separate_signature: true
            show_signature_annotations: true
            signature_crossrefs: true
            show_overloads: false
            show_root_full_path: false
            show_root_heading: true
            show_source: false
            show_symbol_type_heading: true
