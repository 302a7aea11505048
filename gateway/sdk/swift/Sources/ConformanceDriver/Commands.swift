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
    let newSignIn: Bool?
    let newestOnly: Bool?
}

enum Command: Decodable {
    case send(conversation: String, text: String, root: String?)
    case sendFile(conversation: String, path: String, contentType: String, caption: String, root: String?)
    case list(conversation: String)
    case listConversations
    case listQueue(conversation: String)
    case listSenders(conversation: String)
    case listRead(conversation: String)
    case listThreads(conversation: String)
    case readThread(conversation: String, root: String)
    case editQueued(conversation: String, text: String, newText: String)
    case cancelQueued(conversation: String, text: String)
    case retryQueued(conversation: String, text: String)
    case signOut

    private enum Key: CodingKey {
        case command, conversation, text, path, contentType, newText, root
    }

    init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: Key.self)
        let field = { try fields.decode(String.self, forKey: $0) }
        let root = try fields.decodeIfPresent(String.self, forKey: .root)
        switch try field(.command) {
        case "send":
            self = try .send(conversation: field(.conversation), text: field(.text), root: root)
        case "send_file":
            self = try .sendFile(
                conversation: field(.conversation), path: field(.path), contentType: field(.contentType),
                caption: field(.text), root: root)
        case "list":
            self = try .list(conversation: field(.conversation))
        case "list_conversations":
            self = .listConversations
        case "list_queue":
            self = try .listQueue(conversation: field(.conversation))
        case "list_senders":
            self = try .listSenders(conversation: field(.conversation))
        case "list_read":
            self = try .listRead(conversation: field(.conversation))
        case "list_threads":
            self = try .listThreads(conversation: field(.conversation))
        case "read_thread":
            self = try .readThread(conversation: field(.conversation), root: field(.root))
        case "edit_queued":
            self = try .editQueued(conversation: field(.conversation), text: field(.text), newText: field(.newText))
        case "cancel_queued":
            self = try .cancelQueued(conversation: field(.conversation), text: field(.text))
        case "retry_queued":
            self = try .retryQueued(conversation: field(.conversation), text: field(.text))
        case "sign_out":
            self = .signOut
        case let name:
            throw DecodingError.dataCorruptedError(forKey: .command, in: fields, debugDescription: "unknown: \(name)")
        }
    }
}
