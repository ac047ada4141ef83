# Package definition for nfpm (https://nfpm.goreleaser.com). scripts/package builds the files.
#
# The package does not include /etc/pghad.yaml. That file is specific to each node, so an upgrade or
# removal must not replace it, delete it, or prompt about it.
name: pghad
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: database
maintainer: pghad maintainers <pghad@users.noreply.github.com>
description: |-
  high availability for PostgreSQL
  pghad manages a cluster of PostgreSQL servers. When the primary fails, it
  elects and promotes a replica, and reconfigures the other nodes to follow it.
  By default it uses quorum-based synchronous replication.
  .
  It requires PostgreSQL 13 or later, and uses an embedded etcd or an external store.
homepage: https://github.com/pghad/pghad
license: Apache-2.0

contents:
  - src: bin/*
    dst: /usr/bin/
  - src: lib/pghad/
    dst: /usr/lib/pghad/
    type: tree
  - src: pghad.service
    dst: /usr/lib/systemd/system/pghad.service
  - src: pghad-pgbouncer.service
    dst: /usr/lib/systemd/system/pghad-pgbouncer.service
  - src: pghad-proxy.service
    dst: /usr/lib/systemd/system/pghad-proxy.service
  - src: doc/examples/pgbouncer/restart.conf
    dst: /usr/lib/systemd/system/pgbouncer.service.d/pghad-restart.conf
  - src: needrestart.conf
    dst: /etc/needrestart/conf.d/pghad.conf
    type: config|noreplace
    packager: deb
  - src: logrotate
    dst: /etc/logrotate.d/pghad
    type: config|noreplace
  - src: manual/*.1.gz
    dst: /usr/share/man/man1/
  - src: manual/*.5.gz
    dst: /usr/share/man/man5/
  - src: manual/pghad
    dst: /usr/share/bash-completion/completions/pghad
  - src: manual/pghad.fish
    dst: /usr/share/fish/vendor_completions.d/pghad.fish
  - src: manual/_pghad
    dst: /usr/share/zsh/vendor-completions/_pghad
    packager: deb
  - src: manual/_pghad
    dst: /usr/share/zsh/site-functions/_pghad
    packager: rpm
  - src: lintian-overrides
    dst: /usr/share/lintian/overrides/pghad
    packager: deb
  - src: doc/
    dst: /usr/share/doc/pghad/
    type: tree

scripts:
  postinstall: postinstall
  preremove: preremove
  postremove: postremove

overrides:
  deb:
    depends: [libc6] # for the PostgreSQL module
    suggests: [postgresql, etcd-server]
  rpm:
    suggests: [postgresql-server, etcd]
rpm:
  summary: High availability for PostgreSQL
