// Prints a fact for each exported name of the packages in the given folders.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"path/filepath"
	"strings"
)

func main() {
	for _, folder := range os.Args[1:] {
		paths, _ := filepath.Glob(filepath.Join(folder, "*.go"))
		for _, path := range paths {
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
			if err != nil {
				log.Fatal(err)
			}
			if !strings.HasSuffix(path, "_test.go") && ast.FileExports(file) {
				describe(file)
			}
		}
	}
}

func describe(file *ast.File) {
	say := func(name, claim string) { fmt.Printf("%s.%s: %s\n", file.Name, name, claim) }
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			name := node.Name.Name
			if node.Recv != nil {
				receiver := strings.TrimPrefix(types.ExprString(node.Recv.List[0].Type), "*")
				name = strings.Split(receiver, "[")[0] + "." + name
			}
			if ast.IsExported(name) {
				say(name, "is "+spelled(node.Type))
			}
			return false
		case *ast.ValueSpec:
			for _, name := range node.Names {
				say(name.Name, "exists")
			}
			return false
		case *ast.TypeSpec:
			members := func(list *ast.FieldList, demanded bool) {
				for _, member := range list.List {
					if member.Names == nil {
						say(node.Name.Name, "embeds "+spelled(member.Type))
					}
					for _, name := range member.Names {
						say(node.Name.Name+"."+name.Name, "is "+spelled(member.Type))
						if demanded {
							say(node.Name.Name, "requires "+name.Name)
						}
					}
				}
			}
			switch kind := node.Type.(type) {
			case *ast.StructType:
				say(node.Name.Name, "is struct")
				members(kind.Fields, false)
			case *ast.InterfaceType:
				say(node.Name.Name, "is interface")
				members(kind.Methods, true)
			default:
				say(node.Name.Name, "is "+spelled(kind))
			}
			return false
		}
		return true
	})
}

// spelled writes a type without the names of parameters, which no caller sees.
func spelled(expression ast.Expr) string {
	function, ok := expression.(*ast.FuncType)
	if !ok {
		return types.ExprString(expression)
	}
	return "func" + listed(function.Params) + " " + listed(function.Results)
}

func listed(list *ast.FieldList) string {
	var kinds []string
	if list != nil {
		for _, field := range list.List {
			for range max(1, len(field.Names)) {
				kinds = append(kinds, spelled(field.Type))
			}
		}
	}
	return "(" + strings.Join(kinds, ", ") + ")"
}
