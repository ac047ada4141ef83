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
  - type: textarea
    id: report
    attributes:
      label: Report
      description: >-
        Run `sudo pghad report` on each affected node, read the archives, and attach them. They have the versions, state,
        configuration and logs. For the library, give its version instead.
    validations:
      required: true
