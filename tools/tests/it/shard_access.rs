//! Checks that product code reaches shards through their handles. The older methods of `Sequencer` return only local
//! replicas, so on a node with some of the shards they would panic or silently skip the others.

use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};

/// The methods of `Sequencer` that assume a replica of every shard.
const LOCAL_ONLY_METHODS: [&str; 5] = ["shards", "shard", "shard_of", "shard_of_media", "ranges"];

#[test]
fn no_product_code_assumes_a_replica_of_every_shard() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut files = Vec::new();
    ["sequencer", "fanout", "gateway", "tools", "tools/common", "tools/lab"]
        .iter()
        .for_each(|name| collect_product_files(&workspace.join(name).join("src"), &mut files));
    assert!(files.len() > 300, "only {} source files were found", files.len());
    let calls_in = |file: &PathBuf| {
        let calls = local_only_calls(&std::fs::read_to_string(file).unwrap());
        (!calls.is_empty()).then(|| format!("{}: {calls:?}", file.display()))
    };
    let found: Vec<String> = files.iter().filter_map(calls_in).collect();
    assert!(found.is_empty(), "use `Sequencer::handles` and its relatives in these files: {found:#?}");
}

#[test]
fn a_call_is_found_however_the_sequencer_is_reached_except_in_tests() {
    let calls = |body: &str| local_only_calls(&format!("fn f() {{ {body}; }}"));
    assert_eq!(calls("sequencer.shards()"), ["shards"]);
    assert_eq!(calls("self.core.sequencer.shard_of(id).id()"), ["shard_of"]);
    assert_eq!(calls("core.sequencer().ranges()"), ["ranges"]);
    assert!(calls("journal.shards(); sequencer.handles()").is_empty());
    assert!(local_only_calls("#[cfg(test)] mod tests { fn f() { sequencer.shards(); } }").is_empty());
}

fn collect_product_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.file_stem().is_some_and(|name| name == "tests" || name == "sim") {
            continue;
        }
        if path.is_dir() {
            collect_product_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// The local-only methods that `source` calls on a variable, field or method named `sequencer`.
fn local_only_calls(source: &str) -> Vec<String> {
    let mut calls = LocalOnlyCalls(Vec::new());
    calls.visit_file(&syn::parse_file(source).unwrap());
    calls.0
}

struct LocalOnlyCalls(Vec<String>);

impl<'ast> Visit<'ast> for LocalOnlyCalls {
    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_expr_method_call(&mut self, call: &'ast syn::ExprMethodCall) {
        let is_on_sequencer = match &*call.receiver {
            syn::Expr::Path(path) => path.path.is_ident("sequencer"),
            syn::Expr::Field(field) => matches!(&field.member, syn::Member::Named(name) if name == "sequencer"),
            syn::Expr::MethodCall(receiver) => receiver.method == "sequencer",
            _ => false,
        };
        if is_on_sequencer && LOCAL_ONLY_METHODS.iter().any(|method| call.method == method) {
            self.0.push(call.method.to_string());
        }
        visit::visit_expr_method_call(self, call);
    }
}
