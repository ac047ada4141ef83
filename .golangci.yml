# Configuration for golangci-lint v2.15.0, the version pinned in scripts/lint. All linters are enabled unless they are
# listed below with a reason, so that an upgrade forces a decision about each new linter.
version: "2"

run:
  timeout: 10m
  # Allow several lint runs at once, for example in different clones.
  allow-parallel-runners: true

issues:
  # Report all findings, so that fixing some does not reveal more.
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: all
  disable:
    # Deprecated in favor of other linters.
    - exhaustruct # superseded by exhaustruct_v5, which is off for the reason below
    - gomodguard # superseded by gomodguard_v2
    - wsl # superseded by wsl_v5, which is off for the reason below

    # These conflict with the project's conventions.
    - exhaustruct_v5 # a zero field in a Config selects the default, so omitting fields is intended
    - errchkjson # errcheck already reports these errors, and accepts that a handler discards one explicitly
    - err113 # sentinel errors exist only where callers need to distinguish an error
    - wrapcheck # errors are wrapped where there is context to add, not at every package boundary
    - ireturn # dcs.Store and dcs.Session are returned as interfaces so that implementations are interchangeable
    - interfacebloat # dcs.Store and pg.Controller are deliberately wide interfaces
    - nonamedreturns # named results document functions that return several values of one type
    - noinlineerr # "if err := f(); err != nil" keeps err in the smallest scope
    - embeddedstructfieldcheck # the position of a mutex shows which fields it guards
    - funcorder # files read top-down, with each helper below its caller
    - contextcheck # leases, sessions and cleanup deliberately outlive the context of the call that started them
    - containedctx # an object whose lifetime is defined by a context stores that context
    - recvcheck # a value type may have one pointer method, such as a decoder
    - gochecknoglobals # sentinel errors and lookup tables are package variables
    - depguard # the import rules are transitive, so internal/test/repo checks them with `go list`
    - gomodguard_v2 # there are few dependencies, and each is added in its own commit with a reason

    # Length and complexity. A flat decision function is easier to read in one piece than split up to meet a limit.
    - funlen
    - cyclop # see funlen
    - gocognit # see funlen
    - gocyclo # see funlen
    - maintidx # see funlen
    - lll # tables in comments and SQL may need long lines

    # Style that is left to gofumpt and code review.
    - wsl_v5 # blank lines should separate logical steps, which syntax does not reveal
    - nlreturn # see wsl_v5
    - varnamelen # short names in short scopes are idiomatic Go
    - mnd # most literals are bit widths, buffer sizes and powers of ten; timings have names
    - godoclint # revive's exported rule already requires doc comments
    - testpackage # unexported pure functions are tested from inside their package
    - paralleltest # synctest tests and tests that own a server cannot always run in parallel
    - tagliatelle # JSON keys must keep the spelling used by pgconsul and Patroni

    - goconst # repeated words in messages are not constants, and meaningful values already have a type
    - prealloc # the slices are too short for preallocation to matter

    # These do not apply to this module.
    - arangolint # no ArangoDB
    - clickhouselint # no ClickHouse
    - ginkgolinter # no ginkgo, tests use the testing package with testify's require
    - zerologlint # no zerolog, logging is log/slog
    - protogetter # the etcd client returns fully populated structs, so nil-safe getters are unnecessary
    - spancheck # no OpenTelemetry spans of our own
    - gosmopolitan # all user-facing text is in English
    - goheader # the license is in LICENSE, and files have no header
    - promlinter # Patroni's metric names must keep their spelling

  settings:
    dupword:
      ignore: [all] # "host all all" is valid in pg_hba.conf
    errcheck:
      check-type-assertions: true
    gomoddirectives:
      replace-local: true # examples/gorm builds against this checkout
    exhaustive:
      # A default branch handles unknown values, such as a state written by a newer release.
      default-signifies-exhaustive: true
    # Library code must use the injected clock, because code that reads the real clock cannot be simulated. The rule
    # applies to dcs, ha, pg and internal/timectx. The exclusions below exempt socket and process code.
    forbidigo:
      analyze-types: true
      exclude-godoc-examples: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|Sleep|After|AfterFunc|NewTimer|NewTicker|Tick)$
          pkg: ^time$
          msg: "clock rule: use the injected clock.Clock"
        - pattern: ^context\.With(Timeout|Deadline)(Cause)?$
          pkg: ^context$
          msg: "clock rule: use internal/timectx with the injected clock"
        - pattern: ^clock\.Clock\.With(Timeout|Deadline)$
          pkg: ^github\.com/benbjohnson/clock$
          msg: "clock rule: use internal/timectx, which sets a cause and honors the parent context"
        - pattern: ^clock\.(NewMock|Mock)$
          pkg: ^github\.com/benbjohnson/clock$
          msg: "test rule: a mock clock belongs in a test"
        - pattern: ^(fmt\.Print(|f|ln)|print|println)$
          msg: "output rule: write to the injected writer or logger"
        - pattern: ^slog\.(Default|SetDefault|Debug|Info|Warn|Error|Log)(Context)?$
          pkg: ^log/slog$
          msg: "output rule: log through the injected *slog.Logger"
    gosec:
      excludes:
        - G104 # errcheck already reports unhandled errors, with better exceptions
        - G404 # math/rand serves only jitter and simulations, and gosec reports it inconsistently between runs
        - G703 # the operator chooses the paths, and the taint analysis is inconsistent between runs
        - G704 # likewise for the addresses of the nodes
    govet:
      enable-all: true
      disable:
        - fieldalignment # fields are ordered for readability, and no struct is allocated in large numbers
        - shadow # shadowing err is idiomatic
    iface:
      enable:
        - identical # do not report unused interfaces, which other modules may use
    inamedparam:
      skip-single-param: true
    nestif:
      min-complexity: 6
    nolintlint:
      require-explanation: true
      require-specific: true
    perfsprint:
      # Keep only the suggestions that also improve readability.
      integer-format: false
      int-conversion: false
      string-format: false
      strconcat: false
      errorf: false
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
        - name: early-return
        - name: empty-block
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
          # Constants and groups of one-line accessors may share a comment.
          arguments: [disableChecksOnConstants, disableChecksOnMethods]
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: unused-receiver
          disabled: true
        - name: var-declaration
        - name: waitgroup-by-value
    sloglint:
      static-msg: true
      no-global: all
      key-naming-case: snake
    staticcheck:
      checks:
        - all
        - -ST1000 # covered by revive's package-comments rule
        - -ST1020 # covered by revive's exported rule, with the exceptions above
        - -ST1021
        - -ST1022
        - -QF1008 # naming the embedded field makes the receiver explicit
        - -ST1003 # some names follow the spelling of PostgreSQL and etcd
    testifylint:
      enable-all: true
      disable:
        - require-error # only require is used, never assert
    thelper:
      # A test body that is passed to a helper looks like a helper itself, but failures should be reported at its own
      # lines.
      test: &names-only
        begin: false
      benchmark: *names-only
      tb: *names-only
      fuzz: *names-only
    usetesting:
      # A test in a synctest bubble must create its own contexts.
      context-background: false
      context-todo: true

  exclusions:
    generated: strict
    rules:
      # The clock rule covers the library; programs, examples and test servers may use the real clock.
      - path-except: ^(dcs|ha|pg|internal/timectx)/
        linters: [forbidigo]
        text: "clock rule"
      # Socket and process code interacts with systems that run in real time.
      - path: ^(dcs/etcd|dcs/zk|pg/pgctl)/
        linters: [forbidigo]
        text: "clock rule"
      # Tests run in a synctest bubble, where the time package uses a fake clock.
      - path: (_test\.go$|^(dcs/dcstest|dcs/sim|internal/test/simworld|pg/pgtest|internal/pgmodel|ha/hatest)/)
        linters: [forbidigo]
        text: "(clock rule|test rule)"
      # Programs may print, using the writers that they get from main.
      - path: ^(agent|cmd|examples|internal/app|internal/guard/guardcmd)/
        linters: [forbidigo]
        text: "output rule"
      # Write errors on a terminal or a closed pipe cannot be reported usefully.
      - path: ^(agent|cmd|examples|internal/app|internal/guard/guardcmd)/
        linters: [errcheck]
        text: "fmt\\.Fprint"
      # SQL repeats column names, and selects all columns of subqueries and of unnest.
      - path: ^dcs/postgres/statements\.go$
        linters: [dupword, unqueryvet]
      # This function is quoted in docs/library.md, and defers Close as most programs do.
      - path: ^examples/agent/run/guide_test\.go$
        linters: [errcheck]
      # Table tests and scenarios are long, repeat themselves and use numbers freely.
      - path: _test\.go$
        linters: [dupl, dupword, errname, gosec, nestif, unparam, forcetypeassert, noctx]
      # Servers outlive the context that starts them, and listening on loopback does not block.
      - linters: [noctx]
        text: "(exec\\.Command|net\\.Listen) must not be called"
      # In a synctest bubble, sleeping for one nanosecond is a deliberate way to advance time.
      - path: _test\.go$
        linters: [staticcheck]
        text: "SA1004"
      # The conformance suites and test clusters are test code outside _test.go files.
      - path: ^(dcs/dcstest|pg/pgtest|internal/pgmodel|ha/hatest|internal/test/testbed|internal/test/workload)/
        linters: [dupl]
      # The suite injects faults into the files and processes of its own temporary servers.
      - path: ^pg/pgtest/
        linters: [gosec, noctx]
      # errcheck mistakes a range over this iterator for an unchecked call.
      - linters: [errcheck]
        text: "admin\\.Watch"

formatters:
  enable:
    - gofumpt
    - gci
  settings:
    gofumpt:
      extra-rules: false
    gci:
      sections:
        - standard
        - default
        - prefix(github.com/pghad/pghad)
