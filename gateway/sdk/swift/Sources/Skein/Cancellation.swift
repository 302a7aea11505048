// Forwards the cancellation of a task to the native library, which UniFFI does not do.
//
// Invariant: each generated method that takes a `Cancellation` has an overload here without that parameter. Swift
// prefers the overload, because it needs fewer default arguments.

extension SkeinClient {
    /// Creates an account and signs in to it, like `signIn`. Some servers require an `invite` code.
    public static func register(
        options: ClientOptions, name: String, password: String, invite: String = "",
        tokenStorage: (any TokenStorage)? = nil
    ) async throws -> SkeinClient {
        try await withCancellation {
            try await register(
                options: options, name: name, password: password, invite: invite, tokenStorage: tokenStorage,
                cancellation: $0)
        }
    }

    /// Signs in with a password, and starts a client. With a `tokenStorage`, `restore` can start the next one. If the
    /// store has another user's data, it is emptied.
    public static func signIn(
        options: ClientOptions, name: String, password: String, tokenStorage: (any TokenStorage)? = nil
    ) async throws -> SkeinClient {
        try await withCancellation {
            try await signIn(
                options: options, name: name, password: password, tokenStorage: tokenStorage, cancellation: $0)
        }
    }

    /// Like `signIn`, with the token of a single sign-on issuer that the server trusts.
    public static func signInExternal(
        options: ClientOptions, token: String, tokenStorage: (any TokenStorage)? = nil
    ) async throws -> SkeinClient {
        try await withCancellation {
            try await signInExternal(options: options, token: token, tokenStorage: tokenStorage, cancellation: $0)
        }
    }

    /// Uploads a picture, and returns its media id. Pass that as `avatar` to `updateProfile` or `updateGroup`.
    public func uploadAvatar(path: String, contentType: String) async throws -> String {
        try await withCancellation { try await uploadAvatar(path: path, contentType: contentType, cancellation: $0) }
    }

    /// Registers the device for push notifications. Call this at each start, and with each new token. While the client
    /// is offline, the call waits. It throws `SkeinError.Cancelled` if a later one replaces it.
    public func setPushToken(provider: String, token: String) async throws {
        try await withCancellation { try await setPushToken(provider: provider, token: token, cancellation: $0) }
    }

    /// Like `setPushToken`, for the PushKit token with which the app rings. `provider` is the same name as there.
    public func setVoipPushToken(provider: String, token: String) async throws {
        try await withCancellation { try await setVoipPushToken(provider: provider, token: token, cancellation: $0) }
    }

    /// Posts to a room as a watcher, and returns the message's `seq` once the server has it. It needs a connection.
    public func postToRoom(room: String, message: OutgoingMessage) async throws -> Int64 {
        try await withCancellation { try await postToRoom(room: room, message: message, cancellation: $0) }
    }

    /// Waits until the client is connected and up to date. Throws if the client closes.
    public func waitUntilOnline() async throws {
        try await withCancellation { try await waitUntilOnline(cancellation: $0) }
    }

    /// Waits until the server has stored or refused every queued message. Throws if the client closes.
    public func waitUntilSent() async throws {
        try await withCancellation { try await waitUntilSent(cancellation: $0) }
    }
}

/// Runs a call, and calls `cancel` if the task is cancelled before or during it. A call that fails because of that
/// throws `CancellationError`.
func forwardingCancellation<T>(to cancel: @Sendable () -> Void, call: () async throws -> T) async throws -> T {
    do {
        return try await withTaskCancellationHandler(operation: call, onCancel: cancel)
    } catch SkeinError.Cancelled where Task.isCancelled {
        throw CancellationError()
    }
}

private func withCancellation<T>(_ call: (Cancellation) async throws -> T) async throws -> T {
    let cancellation = Cancellation()
    return try await forwardingCancellation(to: { cancellation.cancel() }, call: { try await call(cancellation) })
}
