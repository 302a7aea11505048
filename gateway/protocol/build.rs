//! Compiles `proto/client.proto`, a link to the file in `gateway/proto/`, without protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto/client.proto");
    let descriptors = protox::compile(["proto/client.proto"], ["proto"])?;
    // The descriptors, with their comments, drive the JSON mapping and its help texts at run time.
    let path = std::path::Path::new(&std::env::var("OUT_DIR")?).join("client.descriptors");
    std::fs::write(path, protox::prost::Message::encode_to_vec(&descriptors))?;
    prost_build::Config::new()
        .bytes(["."])
        // Boxed to keep `Conversation` small: the catch-up after `hello` can list thousands of conversations, none of
        // which sets `last`.
        .boxed(".skein.v1.Conversation.last")
        // Boxed because every record that is delivered has room for these.
        .boxed(".skein.v1.Membership.bans")
        .boxed(".skein.v1.Record.thread")
        // prost derives these traits only without a list of messages, and `ReportedItem` was released with them.
        .type_attribute(".skein.v1.Decrypted", "#[derive(Eq, Hash)]")
        .type_attribute(".skein.v1.ReportedItem", "#[derive(Eq, Hash)]")
        // These types are defined in `skein-model`, because the log stores them in their wire encoding and the services
        // read them.
        .extern_path(".skein.v1.Extras", "::skein_model::Extras")
        .extern_path(".skein.v1.CallInfo", "::skein_model::CallInfo")
        .extern_path(".skein.v1.Quote", "::skein_model::Quote")
        .extern_path(".skein.v1.Forwarded", "::skein_model::Forwarded")
        .extern_path(".skein.v1.ForwardedMessage", "::skein_model::ForwardedMessage")
        .compile_fds(descriptors)?;
    Ok(())
}
