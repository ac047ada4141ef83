blank_issues_enabled: true
contact_links:
  - name: Vulnerability
    url: https://github.com/pghad/pghad/security/policy
    about: Report security vulnerabilities privately.
