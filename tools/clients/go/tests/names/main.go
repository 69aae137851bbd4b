// Command names prints the public names of the Go client in a folder, one on each line.
// tests/releases/library/record stores the lines that a release adds, and ../run fails if one of
// them is missing. So a line contains nothing that a compatible change may alter, such as the names of
// parameters.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"log"
	"os"
	"path"
	"strings"
)

func main() {
	sources := os.DirFS(os.Args[1])
	err := fs.WalkDir(sources, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && (entry.Name() == "internal" || entry.Name() == "tests") {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(os.Args[1], name), nil, 0)
		if err != nil {
			return err
		}
		for _, line := range describe(file) {
			fmt.Printf("%s: %s\n", path.Join("quoin", path.Dir(name)), line)
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}

func describe(file *ast.File) (lines []string) {
	ast.FileExports(file)
	ast.Inspect(file, removeParameterNames)
	var kind token.Token
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.GenDecl:
			kind = node.Tok
		case *ast.FuncDecl:
			name := node.Name.Name
			if node.Recv != nil {
				name = text(node.Recv.List[0].Type) + "." + name
			}
			if ast.IsExported(strings.TrimPrefix(name, "*")) {
				lines = append(lines, name+" "+text(node.Type))
			}
			return false
		case *ast.ValueSpec:
			for at, name := range node.Names {
				line := fmt.Sprint(name, " ", kind, " ", text(node.Type))
				if kind == token.CONST && at < len(node.Values) {
					line += " = " + text(node.Values[at])
				}
				lines = append(lines, line)
			}
		case *ast.TypeSpec:
			lines = append(lines, describeType(node)...)
		}
		return true
	})
	return lines
}

// describeType gives each field of a struct a line of its own, because a struct may get more fields.
func describeType(spec *ast.TypeSpec) []string {
	name := spec.Name.Name
	structure, ok := spec.Type.(*ast.StructType)
	if !ok {
		return []string{name + " type " + text(spec.Type)}
	}
	lines := []string{name + " type struct"}
	for _, field := range structure.Fields.List {
		if field.Names == nil {
			lines = append(lines, name+" embeds "+text(field.Type))
		}
		for _, member := range field.Names {
			lines = append(lines, name+"."+member.Name+" "+text(field.Type))
		}
	}
	return lines
}

func removeParameterNames(node ast.Node) bool {
	if function, ok := node.(*ast.FuncType); ok {
		for _, fields := range []*ast.FieldList{function.Params, function.Results} {
			if fields != nil {
				var unnamed []*ast.Field
				for _, field := range fields.List {
					for range max(1, len(field.Names)) {
						unnamed = append(unnamed, &ast.Field{Type: field.Type})
					}
				}
				fields.List = unnamed
			}
		}
	}
	return true
}

func text(expression ast.Expr) string {
	if expression == nil {
		return "inferred"
	}
	return types.ExprString(expression)
}
