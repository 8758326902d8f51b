# golangci-lint v2; `make lint` builds the version that hack/tools/go.mod pins.
version: "2"

linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - errcheck
    - errorlint
    - forbidigo
    - govet
    - ineffassign
    - misspell
    - nilerr
    - nolintlint
    - revive
    - sloglint
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign

  settings:
    errcheck:
      check-type-assertions: false
      exclude-functions:
        # Nothing is lost when closing what was only read, or is thrown away.
        - (io.Closer).Close
        - (*os.File).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - golang.org/x/sys/unix.Close
        # Deadlines fail only on a connection that is closed, which the next read
        # or write tells.
        - (net.Conn).SetDeadline
        - (net.Conn).SetReadDeadline
        - (net.Conn).SetWriteDeadline
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln

    govet:
      enable-all: true
      disable:
        - fieldalignment # readers meet the fields in the order that explains them
        - shadow # err in an inner block is the idiom

    revive:
      rules:
        - {name: atomic}
        - {name: blank-imports}
        - {name: context-as-argument}
        - {name: context-keys-type}
        - {name: error-naming}
        - {name: error-return}
        - {name: errorf}
        - name: exported
          arguments: [disableStutteringCheck, disableChecksOnConstants, disableChecksOnVariables]
        - {name: identical-branches}
        - {name: increment-decrement}
        - {name: package-comments}
        - {name: receiver-naming}
        - {name: redefines-builtin-id}
        - {name: superfluous-else}
        - {name: unreachable-code}
        - {name: var-declaration}
        - {name: waitgroup-by-value}
        - name: argument-limit # then it is a Config
          arguments: [6]
          exclude: [TEST]

    staticcheck:
      checks:
        - all
        - -ST1000 # revive asks for package comments
        - -ST1003 # names such as iface_linux are Go's own way
        - -QF1008 # naming the embedded field says where a method is from
        - -ST1016
        - -ST1020 # revive's exported does the comments
        - -ST1021
        - -ST1022

    misspell:
      ignore-rules: [mosquitto] # the broker

    sloglint:
      no-mixed-args: true
      static-msg: true
      msg-style: capitalized
      key-naming-case: camel
      no-global: ""

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|Sleep|After|AfterFunc|Tick|NewTimer|NewTicker)$
          msg: what decides is given the time
        - pattern: ^rand\.
          pkg: ^math/rand
          msg: what decides is not random

    depguard:
      rules:
        api:
          # Anybody's client imports it, so it brings nothing of ours along.
          files: ["**/api/**", "!$test"]
          list-mode: lax
          allow: [github.com/rollcall-dev/rollcall/api]
          deny:
            - {pkg: github.com/rollcall-dev/rollcall, desc: api imports nothing of ours}
        pure:
          # They turn data into data: all of it can be replayed and explained.
          # Reading scenario files is for tests alone, which test/rules checks.
          files: ["**/decision/verdict/**", "**/decision/plan/**", "**/internal/record/**", "**/decision/policy/**", "**/severer/meter/**", "**/agent/probe/*.go", "**/agent/progress/**", "**/agent/suspicion/**", "**/internal/mqtt/**", "**/internal/wire/*.go", "!$test", "!**/decision/verdict/scenario/**"]
          deny:
            - {pkg: os, desc: pure packages do no I/O}
            - {pkg: net$, desc: pure packages do no I/O}
            - {pkg: net/http, desc: pure packages do no I/O}
            - {pkg: syscall, desc: pure packages do no I/O}
            - {pkg: golang.org/x/sys, desc: pure packages do no I/O}
            - {pkg: log, desc: pure packages do not log}
            - {pkg: k8s.io, desc: pure packages know no Kubernetes}
            - {pkg: sigs.k8s.io, desc: pure packages know no Kubernetes}
            - {pkg: go.etcd.io, desc: pure packages know no etcd}
            - {pkg: github.com/hashicorp, desc: pure packages do no I/O}
            - {pkg: github.com/prometheus, desc: pure packages count nothing}
            - {pkg: github.com/rollcall-dev/rollcall/internal/store, desc: pure packages do no I/O}
        decisions:
          # The simulator runs them, and a recording leads to the same decisions again.
          files: ["**/decision/**", "!$test", "!**/decision/replay/**", "!**/decision/verdict/scenario/**"]
          deny:
            - {pkg: context$, desc: decisions wait for nothing}
            - {pkg: sync, desc: decisions need no locks}
            - {pkg: os, desc: decisions do no I/O}
            - {pkg: net$, desc: decisions do no I/O}
            - {pkg: log, desc: decisions do not log}
        etcd:
          files: ["!**/internal/store/**", "!**/test/**", "!$test"]
          deny:
            - {pkg: go.etcd.io, desc: only internal/store knows etcd}

  exclusions:
    generated: strict
    rules:
      # Clocks and chance are forbidden in what decides. That no test sleeps is kept
      # by test/rules, which can tell a synctest bubble from the real world.
      - linters: [forbidigo]
        path-except: (decision|agent/progress)/.*\.go$
      - linters: [forbidigo]
        path: _test\.go
      # A test says what it checks in its name and its messages.
      - linters: [revive]
        path: (_test\.go|/testdata/)
      - linters: [errcheck]
        path: _test\.go
    paths:
      - hack/kube
      - hack/tools

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable:
    - gofmt
    - goimports
  settings:
    goimports:
      local-prefixes: [github.com/rollcall-dev/rollcall]
  exclusions:
    generated: strict
