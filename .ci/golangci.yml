# golangci-lint run -c .ci/golangci.yml: the linters of scripts/check, plus errcheck.
version: "2"
linters:
  default: none
  enable: [errcheck, govet, ineffassign, staticcheck, unused]
  settings:
    staticcheck:
      checks: [all, -QF*, -ST*] # no style checks
  exclusions:
    presets: [std-error-handling] # Close, Remove and print
    rules:
      - path: _test\.go
        linters: [errcheck]
formatters:
  enable: [gofmt]
