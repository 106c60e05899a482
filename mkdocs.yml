# scripts/site builds this site in strict mode. scripts/tooling/docs/site_hooks.py adds the pages that are outside docs/, and the SDK reference.
site_name: Consilium
site_description: A permissioned ledger for health records
site_dir: build/site
use_directory_urls: false
hooks: [scripts/tooling/docs/site_hooks.py]

theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.top, content.code.copy]

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [src]
          options:
            show_source: false
            show_root_heading: false
            show_root_toc_entry: false
            separate_signature: true
            show_signature_annotations: true
            members_order: source
            filters: ["!^_"]
            docstring_options: {warnings: false}

markdown_extensions:
  - tables
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format ""}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

# The decision records are history, so only links and the search lead to them.
not_in_nav: /adr/

# An entry that ends in a slash lists every page in that folder that no entry before it in its section has named.
nav:
  - Home: index.md
  - Known issues: known-issues.md
  - Tutorials:
      - tutorials/evaluate.md
      - tutorials/
  - How-to guides:
      - Users: guides/users/
      - Operators:
          - guides/operators/install.md
          - guides/operators/sharing.md
          - guides/operators/remote-member.md
          - guides/operators/running.md
          - guides/operators/backup.md
          - guides/operators/upgrading.md
          - guides/operators/runbook.md
          - guides/operators/critical-results.md
          - guides/operators/outage.md
          - guides/operators/
      - Integrators:
          - guides/integrators/connect-an-ehr.md
          - guides/integrators/
  - Applications: applications/
  - Concepts:
      - concepts/exchange.md
      - concepts/
      - SECURITY.md
  - Reference:
      - reference/
      - Python API: api/
      - CHANGELOG.md
  - Internals:
      - architecture.md
      - performance.md
      - Source folders:
          - consensus/README.md
          - p2p/README.md
          - storage/README.md
          - node/README.md
      - internals/
      - CONTRIBUTING.md
      - native/
      - web/
      - tests/
