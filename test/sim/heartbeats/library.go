package heartbeats

import (
	"bytes"
	"embed"
	"fmt"
	"strings"
)

//go:embed scenarios/*.txt
var builtinScenarios embed.FS

// ScenarioNames returns the names of the built-in scenarios, in alphabetical order.
func ScenarioNames() []string {
	files, _ := builtinScenarios.ReadDir("scenarios") // this can't fail, because the files are part of the binary
	var l []string
	for _, f := range files {
		l = append(l, strings.TrimSuffix(f.Name(), ".txt"))
	}
	return l
}

// BuiltinScenario returns a built-in scenario.
func BuiltinScenario(name string) (*Scenario, error) {
	b, err := builtinScenarios.ReadFile("scenarios/" + name + ".txt")
	if err != nil {
		return nil, fmt.Errorf("no built-in scenario is called %q. There are %s", name, strings.Join(ScenarioNames(), ", "))
	}
	sc, err := ParseScenario(bytes.NewReader(b))
	if err != nil {
		return nil, fmt.Errorf("scenario %s: %w", name, err)
	}
	return sc, nil
}
