# JNA finds its own classes, the native methods, the callbacks and the fields of structures by name.
-dontwarn java.awt.**
-keepattributes RuntimeVisibleAnnotations
-keep class com.sun.jna.** { *; }
-keep class skein.** extends com.sun.jna.** { *; }
-keep class skein.** implements com.sun.jna.** { *; }
-keepclasseswithmembers,includedescriptorclasses class skein.** { native <methods>; }
