//go:build ignore

// This program prints the documentation of the Go package in a directory as Markdown. It shows
// what `go doc -all` shows, plus the examples.
package main

import (
	"fmt"
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/format"
	"go/parser"
	"go/printer"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"strings"
)

var (
	positions = token.NewFileSet()
	pkg       *doc.Package
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func source(node any) string {
	var text strings.Builder
	must(0, format.Node(&text, positions, node))
	return text.String()
}

func printDescription(text string, examples []*doc.Example) {
	markdown := pkg.Printer()
	markdown.DocLinkURL = func(link *comment.DocLink) string {
		if link.ImportPath != "" {
			return "" // other packages are not on the site
		}
		return link.DefaultURL("")
	}
	fmt.Printf("%s\n", markdown.Markdown(pkg.Parser().Parse(text)))
	for _, example := range examples {
		body := source(&printer.CommentedNode{Node: example.Code, Comments: example.Comments})
		body = strings.ReplaceAll(strings.Trim(body, "{}"), "\n\t", "\n")
		fmt.Printf("```go title=Example%s```\n\n", body)
	}
}

func printValues(values []*doc.Value) {
	for _, value := range values {
		for _, name := range value.Names {
			fmt.Printf("<a id=%q></a>\n", name)
		}
		fmt.Printf("\n```go\n%s\n```\n\n", source(value.Decl))
		printDescription(value.Doc, nil)
	}
}

func printFunctions(prefix string, functions []*doc.Func) {
	for _, f := range functions {
		fmt.Printf("### %s {#%[1]s}\n\n```go\n%s\n```\n\n", prefix+f.Name, source(f.Decl))
		printDescription(f.Doc, f.Examples)
	}
}

func main() {
	var files []*ast.File
	for _, path := range must(filepath.Glob(filepath.Join(os.Args[1], "*.go"))) {
		files = append(files, must(parser.ParseFile(positions, path, nil, parser.ParseComments)))
	}
	pkg = must(doc.NewFromFiles(positions, files, "jobq"))

	fmt.Print("## Overview\n\n")
	printDescription(pkg.Doc, pkg.Examples)
	fmt.Print("## Constants and variables\n\n")
	printValues(append(pkg.Consts, pkg.Vars...))
	fmt.Print("## Functions\n\n")
	printFunctions("", pkg.Funcs)
	for _, t := range pkg.Types {
		fmt.Printf("## type %s {#%[1]s}\n\n```go\n%s\n```\n\n", t.Name, source(t.Decl))
		printDescription(t.Doc, t.Examples)
		printValues(append(t.Consts, t.Vars...))
		printFunctions("", t.Funcs)
		printFunctions(t.Name+".", t.Methods)
	}
}
