// Package labrys checks concurrent histories for linearizability in Go tests, and records histories for `labrys check`.
//
// [Check] takes a [Model] and a history. The types and the other Check functions have the names and the meaning of those in
// github.com/anishathalye/porcupine, so a test that uses Porcupine needs only another import:
//
//	import porcupine "github.com/labrys-rs/labrys/sdk/go"
//
// The search runs in the test's process. If the program `labrys` is in PATH, it helps with hard histories, shortens counterexamples
// and draws timelines. Inputs, outputs and states are never serialized, so they can be any values.
//
// [Create] starts a recording, for a built-in model or a model in another language. See docs/recording.md.
//
// [Run] runs a test on a cluster of your servers, and lets it inject faults. See docs/own-tests.md.
package labrys
