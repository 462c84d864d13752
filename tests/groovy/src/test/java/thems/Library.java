package thems;

/** A fake of the annotation with which a Jenkinsfile loads a library. */
public @interface Library {
    String[] value();
}
