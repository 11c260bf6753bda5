# The manual as a site. `mkdocs serve` shows it, and `mkdocs build --strict` writes it to build/manual.
site_name: Pynori
site_description: The manual of Pynori, a document database for Python
site_dir: build/manual
use_directory_urls: false

theme:
  name: readthedocs
  highlightjs: false # it would come from a CDN; Pygments highlights the code during the build
  navigation_depth: 3
extra_css: [site.css]

markdown_extensions:
  - sane_lists # a numbered list keeps its numbers after a block of code
  - codehilite:
      guess_lang: false
      noclasses: true

# Files outside docs/ that the manual links to become pages below repository/.
hooks: [ci/mkdocs_hooks.py]
not_in_nav: /repository/
watch: [CHANGELOG.md, ARCHITECTURE.md, EXTENDING.md, STYLE.md]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Start here:
      - Overview: index.md
      - install.md
      - tutorial.md
      - concepts.md
      - modelling.md
      - changing-classes.md
  - Guides to programming:
      - python.md
      - finding.md
      - updating.md
      - transactions.md
      - python-testing.md
      - expressions.md
      - asyncio.md
      - web.md
      - RavenDB's clients: clients.md
      - Settings from clients: client-settings.md
      - Test drivers: test-drivers.md
      - documents.md
      - queries.md
      - reports.md
      - migrations.md
      - slow-queries.md
      - vectors.md
      - time-series.md
      - attachments.md
      - counters.md
      - revisions.md
      - schemas.md
      - compression.md
      - expiration.md
      - subscriptions.md
      - key-value.md
      - folders.md
      - embedding.md
      - studio.md
      - exploring.md
  - Guides to moving data:
      - moving-data.md
      - import.md
      - dumps.md
      - etl.md
      - cdc.md
      - etl-verify.md
  - Operations:
      - production.md
      - deployment.md
      - operating.md
      - cores.md
      - cluster.md
      - strong-conversion.md
      - strong.md
      - strong-requests.md
      - sharding.md
      - sharding-features.md
      - eventual-shards.md
      - key-value-operations.md
      - studio-administration.md
      - monitoring.md
      - diagnosis.md
      - maintenance.md
      - backup.md
      - restore.md
      - disasters.md
      - strong-operations.md
      - tls.md
      - security.md
      - tokens.md
      - encryption.md
      - tenants.md
      - drill.md
      - upgrading.md
  - Reference:
      - python-rules.md
      - python-cluster-rules.md
      - class-rules.md
      - migration-rules.md
      - python-reference.md
      - expressions-reference.md
      - asyncio-reference.md
      - cli.md
      - settings.md
      - http.md
      - metrics.md
      - RQL grammar: repository/pynori/rql/GRAMMAR.md
      - csharp.md
      - javascript.md
      - analyzers.md
      - index-settings.md
      - platforms.md
      - performance.md
      - census.md
  - The project:
      - Changelog: repository/CHANGELOG.md
      - contributing.md
      - Architecture: repository/ARCHITECTURE.md
      - Extending: repository/EXTENDING.md
      - Style: repository/STYLE.md
      - testing.md
      - benchmarks.md
      - lsm.md
