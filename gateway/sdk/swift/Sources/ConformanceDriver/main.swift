// Lets the conformance suite drive this SDK, through lines of JSON on stdin and stdout.
// gateway/sdk/conformance/README.md defines the commands and events.

import Foundation

// Reading blocks only the main thread, which the events do not need.
func readCommand<T: Decodable>() throws -> T? {
    let decoder = JSONDecoder()
    decoder.keyDecodingStrategy = .convertFromSnakeCase
    return try readLine().map { try decoder.decode(T.self, from: Data($0.utf8)) }
}

func fail(_ error: any Error) -> Never {
    FileHandle.standardError.write(Data("\(error)\n".utf8))
    exit(1)
}

do {
    guard let open: Open = try readCommand() else { exit(0) }
    let driver = try await Driver(open)
    Task.detached {
        do { try await driver.reportEvents() } catch { fail(error) }
    }
    while let command: Command = try readCommand() {
        try await driver.run(command)
    }
} catch {
    fail(error)
}
