// Describes a declaration file's exports, and the package's types that they mention, with one fact per line.
//
// A new export, member, optional parameter or alternative of a named union only adds lines. Removing or retyping one
// removes a line, and so does requiring more from the application.

import assert from "node:assert/strict";
import ts from "typescript";

/** Types whose values the application provides, so that a new required member would break it. */
const PROVIDED = /(Options|Query|^NewMessage|^Store|^Transaction|^KeyRange|^NewFile|^Socket|^HttpResponse)$/;

/** `entries` has a declaration file for each prefix of the exported names. */
export function describeApi(entries: Record<string, string>): Set<string> {
  // The standard library's types are only named, so they need not be loaded.
  const program = ts.createProgram(Object.values(entries), { module: ts.ModuleKind.NodeNext, types: [], noLib: true });
  const checker = program.getTypeChecker();
  const api = new Api(checker);
  for (const [prefix, entry] of Object.entries(entries)) {
    const file = program.getSourceFile(entry);
    const module = file && checker.getSymbolAtLocation(file);
    assert(module, `${entry} is not a module`);
    api.addExports(prefix, module);
  }
  return api.lines;
}

class Api {
  readonly lines = new Set<string>();
  private readonly seen = new Set<ts.Symbol>();
  private readonly printer = ts.createPrinter({ removeComments: true });

  constructor(private readonly checker: ts.TypeChecker) {}

  addExports(prefix: string, module: ts.Symbol): void {
    for (const exported of this.checker.getExportsOfModule(module)) {
      const symbol = this.resolve(exported);
      const isValue =
        symbol.flags & ts.SymbolFlags.Value && !exported.declarations?.some(ts.isTypeOnlyExportDeclaration);
      this.lines.add(`export ${isValue ? "value" : "type"} ${prefix}${exported.name}`);
      if (symbol.flags & ts.SymbolFlags.ValueModule) this.addExports(`${prefix}${exported.name}.`, symbol);
      else this.addSymbol(symbol);
    }
  }

  private addSymbol(symbol: ts.Symbol): void {
    if (this.seen.has(symbol) || symbol.flags & ts.SymbolFlags.TypeParameter) return;
    this.seen.add(symbol);
    for (const node of symbol.declarations ?? []) {
      const { fileName } = node.getSourceFile();
      const prefix = fileName.endsWith("_pb.d.ts") ? "proto." : "";
      if (!fileName.includes("/node_modules/")) this.addDeclaration(prefix + symbol.name, node);
    }
  }

  private addDeclaration(path: string, node: ts.Declaration): void {
    if (ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Private) return;
    if (ts.isFunctionLike(node)) {
      this.addSignature(path, node);
    } else if (ts.isClassDeclaration(node) || ts.isInterfaceDeclaration(node)) {
      this.addClauses(path, [...(node.typeParameters ?? []), ...(node.heritageClauses ?? [])]);
      this.addMembers(path, node.members);
    } else if (ts.isEnumDeclaration(node)) {
      this.addClauses(path, node.members);
    } else if (ts.isTypeAliasDeclaration(node)) {
      this.addClauses(path, node.typeParameters ?? []);
      this.addAlias(path, node);
    } else if (ts.isVariableDeclaration(node) || ts.isPropertyDeclaration(node) || ts.isPropertySignature(node)) {
      this.addType(path, node.type ?? node);
    } else {
      assert.fail(`cannot describe ${path}, a ${ts.SyntaxKind[node.kind]}`);
    }
  }

  private addAlias(path: string, node: ts.TypeAliasDeclaration): void {
    const type = this.checker.getTypeAtLocation(node);
    if (!type.isUnion() || !type.types.every((one) => one.isStringLiteral())) return this.addType(path, node.type);
    for (const one of type.types) this.lines.add(`${path} | "${one.value}"`);
  }

  private addMembers(path: string, members: readonly (ts.ClassElement | ts.TypeElement)[]): void {
    if (PROVIDED.test(path)) this.addRequiredMembers(path, members.filter(ts.isTypeElement));
    for (const member of members) {
      if (member.name && ts.isPrivateIdentifier(member.name)) continue;
      const flags = ts.getCombinedModifierFlags(member);
      const marks = [
        "questionToken" in member && member.questionToken ? "?" : "",
        flags & ts.ModifierFlags.Static ? " static" : "",
        flags & ts.ModifierFlags.Protected ? " protected" : "",
        flags & ts.ModifierFlags.Readonly ? " readonly" : "",
        ts.isAccessor(member) ? " accessor" : "",
      ];
      const name = member.name?.getText() ?? ts.SyntaxKind[member.kind];
      this.addDeclaration(`${path}.${name}${marks.join("")}`, member);
    }
  }

  private addRequiredMembers(path: string, members: readonly ts.TypeElement[]): void {
    const names = members.filter((member) => !member.questionToken).map((member) => member.name?.getText());
    this.lines.add(`${path} requires [${names.sort().join(", ")}]`);
  }

  private addSignature(path: string, node: ts.SignatureDeclaration): void {
    const required = node.parameters.filter((parameter) => !parameter.questionToken && !parameter.dotDotDotToken);
    this.lines.add(`${path} requires ${required.length} arguments`);
    this.addClauses(path, node.typeParameters ?? []);
    node.parameters.forEach((parameter, index) => {
      this.addType(`${path}(${parameter.dotDotDotToken ? "..." : ""}${index})`, parameter.type ?? parameter);
    });
    if (node.type) this.addType(`${path}()`, node.type);
  }

  private addType(path: string, type: ts.Node): void {
    if (ts.isTypeLiteralNode(type)) this.addMembers(path, type.members);
    else if (ts.isIntersectionTypeNode(type)) type.types.forEach((part) => this.addType(path, part));
    else if (isTaggedUnion(type)) this.addClauses(`${path} |`, type.types);
    else if (ts.isUnionTypeNode(type) && ts.isTypeAliasDeclaration(type.parent))
      type.types.forEach((part) => this.addType(path, part));
    else this.addClauses(`${path}:`, [type]);
  }

  private addClauses(path: string, nodes: readonly ts.Node[]): void {
    for (const node of nodes) {
      const text = this.printer.printNode(ts.EmitHint.Unspecified, node, node.getSourceFile());
      this.lines.add(`${path} ${text}`.replace(/import\("[^"]*"\)\./g, "").replace(/\s+/g, " "));
      this.addMentionedTypes(node);
    }
  }

  private addMentionedTypes(node: ts.Node): void {
    const symbol = ts.isIdentifier(node) && this.checker.getSymbolAtLocation(node);
    if (symbol && this.resolve(symbol).flags & ts.SymbolFlags.Type & ~ts.SymbolFlags.EnumMember) {
      this.addSymbol(this.resolve(symbol));
    }
    node.forEachChild((child) => this.addMentionedTypes(child));
  }

  private resolve(symbol: ts.Symbol): ts.Symbol {
    return symbol.flags & ts.SymbolFlags.Alias ? this.checker.getAliasedSymbol(symbol) : symbol;
  }
}

/** A protobuf `oneof` is such a union, and may gain alternatives. */
function isTaggedUnion(type: ts.Node): type is ts.UnionTypeNode {
  return ts.isUnionTypeNode(type) && type.types.every(ts.isTypeLiteralNode);
}
