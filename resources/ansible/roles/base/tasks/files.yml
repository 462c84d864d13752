# Writes per-VM files (base_files: path, text, optional group and mode) and notifies a handler if any has changed.
# The directories must exist. With `before: true`, the previous content is kept as PATH.before, for secrets that
# other VMs may still use for a few seconds.
- name: Write files without logging their content
  block:
    - name: Write the per-VM files
      ansible.builtin.command:
        cmd: sh
        stdin: "{{ lookup('ansible.builtin.template', 'files.sh.j2') }}"
      register: base_written
      changed_when: base_written.stdout | length > 0
      notify: "{{ base_files_notify }}"
      no_log: true # some contain secrets
      diff: false
  rescue:
    # no_log also hides the error. The script's errors name files, never their content.
    - name: Write the per-VM files
      ansible.builtin.fail:
        msg: "{{ base_written.stderr | default('a template for these files could not be rendered') }}"
