//! UniFFI's generator of Kotlin and Swift sources. The script `generate` runs it.

fn main() {
    uniffi::uniffi_bindgen_main();
}
