package skein

import java.io.File
import java.io.FileOutputStream
import java.nio.channels.FileChannel
import java.nio.file.Files
import java.nio.file.NoSuchFileException
import java.nio.file.StandardCopyOption
import java.nio.file.attribute.PosixFilePermissions

/**
 * Keeps a sign-in in a file that only its owner can read. The file is not encrypted. Its directory must exist; on
 * Android, use `noBackupFilesDir`.
 */
class FileTokenStorage(file: File) : TokenStorage {
    private val path = file.absoluteFile.toPath()
    private val partial = path.resolveSibling("${file.name}.part")

    override fun load(): String? = try {
        Files.readAllBytes(path).decodeToString()
    } catch (_: NoSuchFileException) {
        null
    }

    override fun save(tokens: String) {
        Files.deleteIfExists(partial)
        Files.createFile(partial, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")))
        FileOutputStream(partial.toFile()).use {
            it.write(tokens.encodeToByteArray())
            it.fd.sync()
        }
        Files.move(partial, path, StandardCopyOption.ATOMIC_MOVE)
        syncDirectory()
    }

    override fun clear() {
        Files.deleteIfExists(partial)
        if (Files.deleteIfExists(path)) syncDirectory()
    }

    private fun syncDirectory() = FileChannel.open(path.parent).use { it.force(true) }
}
