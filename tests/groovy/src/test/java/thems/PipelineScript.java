package thems;

import com.cloudbees.groovy.cps.SerializableScript;

/** The base class of pipeline scripts: it delegates undefined names to the controller. */
public abstract class PipelineScript extends SerializableScript {
    private static final long serialVersionUID = 1;

    @Override
    public Object invokeMethod(String name, Object arguments) {
        return Controller.running().call(name, (Object[]) arguments);
    }

    @Override
    public Object getProperty(String name) {
        return Controller.running().global(name);
    }
}
