// Accounts on the server that SKEIN_SERVER names, and ways to wait for a result.

import Foundation
import Skein
import XCTest

let password = "correct horse battery"

struct TestFailure: Error {
    let reason: String
}

func temporaryFile() -> URL {
    FileManager.default.temporaryDirectory.appendingPathComponent(UUID().uuidString)
}

func newName() -> String {
    "swift\(UInt32.random(in: 0 ... .max))"
}

func newOptions() throws -> ClientOptions {
    let server = try XCTUnwrap(ProcessInfo.processInfo.environment["SKEIN_SERVER"], "set SKEIN_SERVER to host:port")
    return ClientOptions(server: server, storePath: temporaryFile().path, deviceName: "test")
}

func newClient() async throws -> SkeinClient {
    let client = try await SkeinClient.register(options: newOptions(), name: newName(), password: password)
    try await client.waitUntilOnline()
    return client
}

extension LiveSequence {
    /// Returns the next value that meets a condition. Gives up after a minute.
    @discardableResult
    func wait(line: UInt = #line, until holds: (Element) -> Bool) async throws -> Element {
        // A cancelled task ends later, and must not keep the sequence alive until then.
        let deadline = Task { [weak self] in
            try await Task.sleep(nanoseconds: 60_000_000_000)
            self?.cancel()
        }
        defer { deadline.cancel() }
        for try await value in self where holds(value) {
            return value
        }
        throw TestFailure(reason: "the sequence of line \(line) has ended or timed out")
    }
}

/// Returns the error of a call that must fail.
func failure<T>(line: UInt = #line, of call: () async throws -> T) async throws -> any Error {
    do { _ = try await call() } catch { return error }
    throw TestFailure(reason: "the call in line \(line) has succeeded")
}

/// Runs a call in a task that is already cancelled.
func whenCancelled<T: Sendable>(_ call: @escaping @Sendable () async throws -> T) async throws -> T {
    try await Task {
        withUnsafeCurrentTask { $0?.cancel() }
        return try await call()
    }.value
}

func assertCancelled<T>(file: StaticString = #filePath, line: UInt = #line, _ call: () async throws -> T) async throws {
    let error = try await failure(line: line, of: call)
    XCTAssert(error is CancellationError, "\(error)", file: file, line: line)
}
