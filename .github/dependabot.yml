version: 2

updates:
  - package-ecosystem: gomod
    directory: /
    schedule:
      interval: monthly
    groups:
      go-modules:
        patterns: ['*']
    ignore:
      # SQLite's generated code needs exactly the libc that its go.mod names. Updating SQLite raises libc too.
      - dependency-name: modernc.org/libc
