package skein

import java.security.KeyStore
import javax.net.ssl.TrustManagerFactory
import javax.net.ssl.X509TrustManager

/**
 * Makes the clients that start from now on trust the root certificates of Java's default trust manager. An Android app
 * must call this before it starts a client. It reads files, so call it off the main thread.
 */
fun trustPlatformRoots() {
    val factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm())
    factory.init(null as KeyStore?)
    val roots = factory.trustManagers.filterIsInstance<X509TrustManager>().flatMap { it.acceptedIssuers.asList() }
    setSystemRoots(roots.map { it.encoded })
}
