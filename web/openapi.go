package web

import _ "embed"

// openapi.yaml is the contract, written by hand; every answer of the tests is
// checked against it. openapi.json is made from it by a test with -update, so
// that the binary needs no YAML parser.
var (
	//go:embed openapi.yaml
	openapiYAMLFile []byte
	//go:embed openapi.json
	openapiJSONFile []byte

	openapiYAMLDoc = newDocument("application/yaml", openapiYAMLFile)
	openapiJSONDoc = newDocument("application/json", openapiJSONFile)
)
