import Foundation
import Skein

/// Keeps the tokens in a file. An app would use the Keychain.
final class TokenFile: TokenStorage {
    private let path: String

    init(path: String) {
        self.path = path
    }

    func load() throws -> String? {
        FileManager.default.fileExists(atPath: path) ? try String(contentsOfFile: path, encoding: .utf8) : nil
    }

    func save(tokens: String) throws {
        try tokens.write(toFile: path, atomically: true, encoding: .utf8)
    }

    func clear() throws {
        if FileManager.default.fileExists(atPath: path) {
            try FileManager.default.removeItem(atPath: path)
        }
    }
}
