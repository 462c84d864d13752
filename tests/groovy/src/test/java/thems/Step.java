package thems;

import java.io.Serializable;
import java.util.Map;

/** One call of a step: its name and named arguments. A single unnamed argument has the key "value". */
public record Step(String name, Map<String, Object> arguments) implements Serializable {
    public String text(String argument) {
        return String.valueOf(arguments.get(argument));
    }

    public Object get(String argument) {
        return arguments.get(argument);
    }
}
