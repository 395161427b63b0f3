# scripts/package lays out usr/ beside a copy of this folder.
name: workmanager
arch: ${DEB_ARCH}
version: ${DEB_VERSION}
version_schema: none
section: utils
priority: optional
maintainer: The workmanager authors <workmanager@example.invalid>
license: MIT
description: |
  workmanager is a replicated job queue that launches its own EC2 workers
  It runs hash jobs, the handlers of an application, and shell commands that
  resume after a crash. The package has systemd units for a node and its daily
  backup, and enables neither.
depends:
  - systemd | systemd-standalone-sysusers | systemd-sysusers
  - systemd | systemd-standalone-tmpfiles | systemd-tmpfiles
recommends:
  - ca-certificates
contents:
  - {src: usr, dst: /usr, type: tree}
  - {src: node.env, dst: /etc/workmanager/node.env, type: config, file_info: {mode: 0600}}
scripts:
  postinstall: postinst.sh
  preremove: prerm.sh
  postremove: postrm.sh
