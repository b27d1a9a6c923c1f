//go:build ignore

// This program checks the layers of the Go package in the current directory against the numbered
// list in its README. Each file must be in one layer, and must not use a name from a higher one.
package main

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	listItem = regexp.MustCompile(`(?m)^\d\. .*(\n +.*)*`)
	filename = regexp.MustCompile(`[\w*]+\.go\b`)
	problems = map[string]bool{}
)

func main() {
	layers := readLayers()
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range strings.Fields(goList("-f", `{{join .GoFiles " "}}`)) {
		if layers[name] == 0 {
			problems[name+": add this file to a layer in README.md"] = true
		}
		files = append(files, must(parser.ParseFile(positions, name, nil, 0)))
	}
	open := func(path string) (io.ReadCloser, error) {
		return os.Open(goList("-export", "-f", "{{.Export}}", path))
	}
	config := types.Config{Importer: importer.ForCompiler(positions, "gc", open)}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	root := must(config.Check("jobq", positions, files, info))
	for use, object := range info.Uses {
		from, to := positions.Position(use.Pos()), positions.Position(object.Pos())
		if object.Pkg() == root && layers[from.Filename] < layers[to.Filename] {
			problems[fmt.Sprintf("%s: %s is in %s, a higher layer", from, use, to.Filename)] = true
		}
	}
	for _, problem := range slices.Sorted(maps.Keys(problems)) {
		fmt.Println(problem)
	}
	if len(problems) > 0 {
		os.Exit(1)
	}
}

// readLayers maps each file to its layer, counting from 1 at the bottom.
func readLayers() map[string]int {
	layers := map[string]int{}
	for i, item := range listItem.FindAllString(string(must(os.ReadFile("README.md"))), -1) {
		for _, pattern := range filename.FindAllString(item, -1) {
			names := must(filepath.Glob(pattern))
			if names == nil {
				problems["README.md: no file matches "+pattern] = true
			}
			for _, name := range names {
				if layers[name] != 0 && layers[name] != i+1 {
					problems["README.md: "+name+" is in two layers"] = true
				}
				layers[name] = i + 1
			}
		}
	}
	return layers
}

func goList(args ...string) string {
	command := exec.Command("go", append([]string{"list"}, args...)...)
	command.Stderr = os.Stderr
	return strings.TrimSpace(string(must(command.Output())))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
