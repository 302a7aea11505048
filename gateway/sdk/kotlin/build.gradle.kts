// The Android library. build-aar fills generated/ with the generated source and the native libraries, and runs this.

import org.jetbrains.kotlin.gradle.dsl.JvmTarget

plugins {
    id("com.android.library") version "8.13.2"
    id("org.jetbrains.kotlin.android") version "2.3.20"
}

check(file("generated/kotlin").isDirectory) { "generated/ is missing: run build-aar first" }

android {
    namespace = "skein.sdk"
    compileSdk = 36

    defaultConfig {
        // The first level with java.nio.file. build-aar compiles the native libraries for the same level.
        minSdk = 26
        consumerProguardFiles("consumer-rules.pro")
    }

    compileOptions {
        sourceCompatibility = JavaVersion.VERSION_11
        targetCompatibility = JavaVersion.VERSION_11
    }

    sourceSets.getByName("main") {
        java.srcDir("generated/kotlin")
        jniLibs.srcDir("generated/jniLibs")
    }
}

kotlin {
    compilerOptions {
        jvmTarget.set(JvmTarget.JVM_11)
    }
}

dependencies {
    api("org.jetbrains.kotlinx:kotlinx-coroutines-core:1.8.0")
    // Only the AAR has JNA's native libraries for Android. Earlier versions crash on devices with 16 KB pages.
    implementation("net.java.dev.jna:jna:5.17.0@aar")
}
