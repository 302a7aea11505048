// The commands that the runner sends.

/// The first command, which names the server, the store and the user's credentials.
struct Open: Decodable {
    let tcp: String
    let store: String
    let user: String
    let name: String
    let accessToken: String
    let refreshToken: String
    let accessExpiresMs: Int64
}

enum Command: Decodable {
    case send(conversation: String, text: String)
    case sendFile(conversation: String, path: String, contentType: String, caption: String)
    case list(conversation: String)
    case listConversations

    private enum Key: CodingKey {
        case command, conversation, text, path, contentType
    }

    init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: Key.self)
        let field = { try fields.decode(String.self, forKey: $0) }
        switch try field(.command) {
        case "send":
            self = try .send(conversation: field(.conversation), text: field(.text))
        case "send_file":
            self = try .sendFile(
                conversation: field(.conversation), path: field(.path), contentType: field(.contentType),
                caption: field(.text))
        case "list":
            self = try .list(conversation: field(.conversation))
        case "list_conversations":
            self = .listConversations
        case let name:
            throw DecodingError.dataCorruptedError(forKey: .command, in: fields, debugDescription: "unknown: \(name)")
        }
    }
}
