// Package tools implements the commands bench, demo, doctor and simulate.
package tools
