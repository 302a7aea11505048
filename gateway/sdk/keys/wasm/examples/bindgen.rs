//! Generates the JavaScript side of a module. The script `build` runs it: `bindgen MODULE DIRECTORY`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, module, directory] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: bindgen MODULE DIRECTORY".into());
    };
    let mut bindgen = wasm_bindgen_cli_support::Bindgen::new();
    bindgen.input_path(module).out_name("keys").web(true)?.typescript(true).omit_default_module_path(true);
    Ok(bindgen.remove_name_section(true).remove_producers_section(true).generate(directory)?)
}
