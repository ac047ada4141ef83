name: Bug report
description: pghad or the library does not behave as documented
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Report vulnerabilities privately; see [SECURITY.md](https://github.com/pghad/pghad/blob/main/SECURITY.md).
        Review what you paste, because logs and configuration files contain host, database and user names.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: If commits were lost, or two nodes accepted writes, say so first.
    validations:
      required: true
  - type: textarea
    id: how
    attributes:
      label: How can we reproduce it?
      description: The commands or events that led to the problem, with timestamps.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `pghad version`, and the versions of PostgreSQL and the store.
      placeholder: pghad v0.1.0 (go1.26.0, linux/amd64), PostgreSQL 17.2, etcd 3.5
    validations:
      required: true
  - type: textarea
    id: cluster
    attributes:
      label: Cluster state
      description: The output of `pghad list`, `pghad why` and `pghad history`.
      render: text
  - type: textarea
    id: logs
    attributes:
      label: Log
      description: The output of `journalctl -u pghad` on each node, around the time of the problem.
      render: text
  - type: textarea
    id: configuration
    attributes:
      label: Configuration
      description: The output of `pghad show-config` on one node. Passwords are redacted.
      render: yaml
