// The adapter from the library's observers to `AsyncSequence`.
//
// Invariant: a sequence buffers nothing. It asks its observer for a value only while a loop waits for one.

/// An observer, event stream or download of the native library.
public protocol LiveSource: AnyObject, Sendable {
    associatedtype Value: Sendable

    /// Waits for a value, and returns nil at the end.
    func next() async throws -> Value?

    /// Ends the source, and a call of `next` that is waiting.
    func cancel()
}

/// The values of an observer, for one loop at a time. The sequence keeps its client alive.
///
/// Like an `AsyncStream`, it ends for good when the task that iterates over it is cancelled, and when it is released.
/// After a `break`, another loop continues with the next value.
public final class LiveSequence<Source: LiveSource>: AsyncSequence, Sendable {
    public typealias Element = Source.Value

    public struct AsyncIterator: AsyncIteratorProtocol {
        let sequence: LiveSequence

        public mutating func next() async throws -> Element? {
            try await sequence.next()
        }
    }

    let source: Source
    /// A guest has no client.
    private let client: SkeinClient?

    init(_ source: Source, of client: SkeinClient?) {
        self.source = source
        self.client = client
    }

    public func makeAsyncIterator() -> AsyncIterator {
        AsyncIterator(sequence: self)
    }

    /// Ends the sequence, and a loop that is waiting for it.
    public func cancel() {
        source.cancel()
    }

    private func next() async throws -> Element? {
        // Releasing the client would shut it down.
        defer { withExtendedLifetime(client) {} }
        return try await forwardingCancellation(to: { source.cancel() }, call: { try await source.next() })
    }
}

extension LiveSequence where Source == ConversationListObserver {
    /// Adds a page of conversations to the list.
    public func loadMore() {
        source.loadMore()
    }
}

extension LiveSequence where Source == TimelineObserver {
    /// Adds a page of older messages, from the store or else from the server.
    public func loadOlder() async throws {
        try await source.loadOlder()
    }

    /// Moves on by a page, if the timeline has `hasNewer` set.
    public func loadNewer() async throws {
        try await source.loadNewer()
    }

    /// Moves to a stored message, such as a search result or the first unread one.
    public func showAround(seq: Int64) async throws {
        try await source.showAround(seq: seq)
    }

    /// Returns to the newest page, and follows it as messages arrive.
    public func showNewest() {
        source.showNewest()
    }
}

extension CallEventStream: LiveSource {}
extension ConnectionObserver: LiveSource {}
extension ContactsObserver: LiveSource {}
extension ConversationListObserver: LiveSource {}
extension EncryptionObserver: LiveSource {}
extension EventStream: LiveSource {}
extension FileDownload: LiveSource {}
extension MembersObserver: LiveSource {}
extension PresenceObserver: LiveSource {}
extension ProfileObserver: LiveSource {}
extension RoomObserver: LiveSource {}
extension TimelineObserver: LiveSource {}
