// Downloads that end with their task.

import Foundation

extension SkeinClient {
    /// Downloads a file or a thumbnail. `conversation` is that of its message, or nil for an avatar. The file appears
    /// only when it is complete and verified.
    public func download(media: String, to file: URL, conversation: String? = nil) async throws {
        for try await _ in try downloadUpdates(media: media, to: file, conversation: conversation) {}
    }

    /// Starts a download, and returns its progress. The sequence ends without an error only if the file is complete.
    /// Releasing it stops the download.
    public func downloadUpdates(
        media: String, to file: URL, conversation: String? = nil
    ) throws -> LiveSequence<FileDownload> {
        guard file.isFileURL else { throw SkeinError.InvalidArgument(reason: "to: must be a file URL") }
        return LiveSequence(try download(media: media, path: file.path, conversation: conversation), of: self)
    }
}
