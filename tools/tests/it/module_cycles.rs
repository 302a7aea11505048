//! Checks that the top-level modules of each crate import one another in one direction only.
//!
//! A name that the crate root re-exports counts as an import of the module that defines it. Test code does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};

/// Maps each top-level module to the modules that it imports, each with one file that contains such an import.
type ImportGraph = BTreeMap<String, BTreeMap<String, PathBuf>>;

#[test]
fn no_crate_has_an_import_cycle_between_its_top_level_modules() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let manifest = std::fs::read_to_string(workspace.join("Cargo.toml")).unwrap();
    let members = manifest.split("\nmembers = [").nth(1).unwrap().split(']').next().unwrap();
    let graphs: Vec<ImportGraph> =
        members.split('"').skip(1).step_by(2).map(|it| build_import_graph(&workspace.join(it))).collect();
    assert!(graphs.iter().filter(|graph| graph.len() > 2).count() >= 5, "too few imports were found: {graphs:?}");
    let cycles: Vec<_> = graphs.iter().flat_map(imports_in_cycles).collect();
    assert!(cycles.is_empty(), "these imports form cycles: {cycles:#?}");
}

#[test]
fn the_sequencers_node_imports_its_shards_and_never_the_reverse() {
    let graph = build_import_graph(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../sequencer"));
    assert!(graph["node"].contains_key("shard"), "too few imports were found: {graph:?}");
    assert_eq!(graph["shard"].get("node"), None, "a replica must not import the node that hosts it");
}

#[test]
fn a_cycle_is_found_however_its_imports_are_written() {
    let cycle_with = |import: &str| {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("src/low")).unwrap();
        let files = [
            ("lib", "mod high; mod low; pub use high::{High as Exported};"),
            ("high", "use crate::low::Low;"),
            ("low/mod", "mod inner;"),
            ("low/inner", import),
        ];
        files.iter().for_each(|(name, text)| std::fs::write(dir.path().join(format!("src/{name}.rs")), text).unwrap());
        !imports_in_cycles(&build_import_graph(dir.path())).is_empty()
    };
    assert!(cycle_with("use crate::{high::High, low};"));
    assert!(cycle_with("use crate::Exported;"));
    assert!(cycle_with("mod nested { use super::super::super::high::*; }"));
    assert!(cycle_with("fn f() { super::super::high::call() }"));
    assert!(cycle_with("fn f() { assert!(crate::high::call()) }"));
    assert!(cycle_with("rows! {\n/// A row.\ncrate::high::High,\n/// Another.\nLow }"));
    assert!(!cycle_with("rows! {\n/// See [`High`](crate::high::High).\nLow }"));
    assert!(!cycle_with("use super::Low;"));
    assert!(!cycle_with("#[cfg(test)] mod tests { use crate::high::High; }"));
}

fn imports_in_cycles(graph: &ImportGraph) -> Vec<String> {
    let edges = graph.iter().flat_map(|(from, imports)| imports.iter().map(move |(to, file)| (from, to, file)));
    let in_cycles = edges.filter(|(from, to, _)| reachable_modules(graph, to).contains(from));
    in_cycles.map(|(from, to, file)| format!("{from} -> {to} in {}", file.display())).collect()
}

fn reachable_modules<'a>(graph: &'a ImportGraph, start: &'a String) -> BTreeSet<&'a String> {
    let (mut seen, mut next) = (BTreeSet::new(), vec![start]);
    while let Some(module) = next.pop() {
        next.extend(graph.get(module).into_iter().flat_map(BTreeMap::keys).filter(|it| seen.insert(*it)));
    }
    seen
}

fn build_import_graph(package: &Path) -> ImportGraph {
    let mut scan = ImportScanner { source: package.join("src"), ..ImportScanner::default() };
    let root = ["lib.rs", "main.rs"].map(|name| scan.source.join(name)).into_iter().find(|file| file.exists());
    scan.read(root.unwrap());
    let mut graph = ImportGraph::new();
    for (from, name, file) in scan.imports {
        if let Some(to) = scan.owners.get(&name).filter(|to| **to != from) {
            graph.entry(from).or_default().insert(to.clone(), file);
        }
    }
    graph
}

/// Walks the module tree of one crate.
#[derive(Default)]
struct ImportScanner {
    source: PathBuf,
    file: PathBuf,
    module: Vec<String>,
    /// For each name in the crate root, the top-level module that it comes from.
    owners: BTreeMap<String, String>,
    /// The imports found: the importing top-level module, the crate-root name that it uses, and the file of the import.
    imports: Vec<(String, String, PathBuf)>,
}

impl ImportScanner {
    fn read(&mut self, file: PathBuf) {
        let text = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let outer = std::mem::replace(&mut self.file, file);
        self.visit_file(&syn::parse_file(&text).unwrap());
        self.file = outer;
    }

    fn record_module_dependency(&mut self, path: &[String]) {
        let Some(from) = self.module.first() else { return };
        let ups = path.iter().take_while(|segment| *segment == "super").count();
        let name = match path {
            [first, name, ..] if first == "crate" => Some(name),
            _ => path.get(ups).filter(|_| ups == self.module.len()),
        };
        self.imports.extend(name.map(|name| (from.clone(), name.clone(), self.file.clone())));
    }

    fn record_use(&mut self, tree: &syn::UseTree, prefix: &[String]) {
        let with = |segment: &syn::Ident| [prefix, &[segment.to_string()]].concat();
        let (path, name) = match tree {
            syn::UseTree::Path(it) => return self.record_use(&it.tree, &with(&it.ident)),
            syn::UseTree::Group(it) => return it.items.iter().for_each(|tree| self.record_use(tree, prefix)),
            syn::UseTree::Glob(_) => return self.record_module_dependency(prefix),
            syn::UseTree::Name(it) => (with(&it.ident), &it.ident),
            syn::UseTree::Rename(it) => (with(&it.ident), &it.rename),
        };
        if self.module.is_empty() {
            let owner = path.iter().find(|segment| !["crate", "self"].contains(&segment.as_str()));
            self.owners.entry(name.to_string()).or_insert(owner.unwrap().clone());
        }
        self.record_module_dependency(&path);
    }
}

impl Visit<'_> for ImportScanner {
    fn visit_item_mod(&mut self, item: &syn::ItemMod) {
        if is_test(&item.attrs) {
            return;
        }
        let name = item.ident.to_string();
        if self.module.is_empty() {
            self.owners.insert(name.clone(), name.clone());
        }
        self.module.push(name);
        if item.content.is_some() {
            visit::visit_item_mod(self, item);
        } else {
            let base = self.source.join(self.module.join("/"));
            self.read(Some(base.join("mod.rs")).filter(|file| file.exists()).unwrap_or(base.with_extension("rs")));
        }
        self.module.pop();
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if !is_test(&item.attrs) {
            self.record_use(&item.tree, &[]);
        }
    }

    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        if !is_test(&item.attrs) {
            visit::visit_item_fn(self, item);
        }
    }

    fn visit_item_impl(&mut self, item: &syn::ItemImpl) {
        if !is_test(&item.attrs) {
            visit::visit_item_impl(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        if !is_test(&item.attrs) {
            visit::visit_impl_item_fn(self, item);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.record_module_dependency(
            &path.segments.iter().map(|segment| segment.ident.to_string()).collect::<Vec<_>>(),
        );
        visit::visit_path(self, path);
    }

    /// A macro's arguments have no syntax tree, so paths are picked out of their text.
    fn visit_macro(&mut self, call: &syn::Macro) {
        let text = without_doc_comments(&call.tokens.to_string()).replace(" :: ", "::");
        for word in text.split(|it: char| !(it.is_alphanumeric() || it == '_' || it == ':')) {
            self.record_module_dependency(&word.split("::").map(str::to_owned).collect::<Vec<_>>());
        }
        visit::visit_macro(self, call);
    }
}

/// A link in a doc comment is no import, inside a macro call as elsewhere.
fn without_doc_comments(tokens: &str) -> String {
    let mut parts = tokens.split("[doc = \"");
    let before_first = parts.next();
    before_first.into_iter().chain(parts.map(|part| part.split_once("\"]").unwrap().1)).collect()
}

fn is_test(attributes: &[syn::Attribute]) -> bool {
    let mut lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.any(|list| list.path.is_ident("cfg") && list.tokens.to_string() == "test")
}
