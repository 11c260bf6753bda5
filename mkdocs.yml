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
  - Start:
      - Overview: index.md
      - install.md
      - tutorial.md
      - application.md
      - concepts.md
  - Guide:
      - Python:
          - python.md
          - finding.md
          - updating.md
          - transactions.md
          - changing-classes.md
          - migrations.md
          - asyncio.md
          - web.md
          - data-frames.md
          - python-testing.md
      - Common tasks:
          - job-queue.md
          - celery.md
          - search.md
          - monthly-report.md
      - Queries:
          - Queries in RQL: queries.md
          - full-text.md
          - vectors.md
          - indexes.md
          - slow-queries.md
      - Features:
          - modelling.md
          - schemas.md
          - attachments.md
          - counters.md
          - time-series.md
          - revisions.md
          - expiration.md
          - subscriptions.md
          - compression.md
          - folders.md
          - embedding.md
          - Documents over HTTP: documents.md
      - The Studio:
          - studio.md
          - exploring.md
          - studio-administration.md
      - From another database:
          - from-sqlalchemy.md
          - from-mongodb.md
          - from-ravendb.md
          - RavenDB's clients: clients.md
          - RavenDB's dumps: dumps.md
          - Test drivers: test-drivers.md
      - Moving data:
          - moving-data.md
          - import.md
          - etl.md
          - etl-sql.md
          - etl-parquet.md
          - etl-queues.md
          - etl-documents.md
          - cdc.md
          - etl-verify.md
  - Operations:
      - Running a server:
          - production.md
          - deployment.md
          - operating.md
          - backup.md
          - restore.md
          - monitoring.md
          - diagnosis.md
          - cores.md
          - upgrading.md
      - Security:
          - tls.md
          - security.md
          - tokens.md
          - encryption.md
          - tenants.md
      - Clusters:
          - cluster.md
          - strong.md
          - strong-conversion.md
          - strong-operations.md
          - replication.md
          - sharding.md
          - maintenance.md
          - disasters.md
          - drill.md
      - Key-value service:
          - key-value.md
          - key-value-operations.md
          - lsm.md
  - Reference:
      - APIs and settings:
          - Python API: python-reference.md
          - Expressions API: expressions-reference.md
          - asyncio API: asyncio-reference.md
          - Command line: cli.md
          - settings.md
          - http.md
          - metrics.md
          - index-settings.md
          - Settings from clients: client-settings.md
      - Exact rules:
          - python-rules.md
          - expressions.md
          - class-rules.md
          - migration-rules.md
          - python-cluster-rules.md
          - query-rules.md
          - Reports in RQL: reports.md
          - etl-rules.md
          - cdc-rules.md
          - cluster-rules.md
          - strong-requests.md
          - recovery-rules.md
          - restore-rules.md
          - sharding-rules.md
          - sharding-features.md
      - Languages:
          - RQL grammar: repository/pynori/rql/GRAMMAR.md
          - csharp.md
          - javascript.md
          - analyzers.md
      - Speed and platforms:
          - performance.md
          - census.md
          - benchmarks.md
          - platforms.md
      - The project:
          - Changelog: repository/CHANGELOG.md
          - Roadmap: repository/ROADMAP.md
          - contributing.md
          - Architecture: repository/ARCHITECTURE.md
          - Extending: repository/EXTENDING.md
          - Style: repository/STYLE.md
          - testing.md
