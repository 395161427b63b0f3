//go:build race

package tier

const isRace = true
