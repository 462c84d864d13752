# Writes files that differ from machine to machine (base_files: each with path and text, perhaps with group and mode), and
# notifies a handler if any has changed. Their folders are there. With `before: true`, PATH.before has what was there: secrets
# that others may know for some seconds more.
- name: Write them without showing what is in them
  block:
    - name: Write the machine's own files
      ansible.builtin.command:
        cmd: sh
        stdin: "{{ lookup('ansible.builtin.template', 'files.sh.j2') }}"
      register: base_written
      changed_when: base_written.stdout | length > 0
      notify: "{{ base_files_notify }}"
      no_log: true # there are secrets in some
      diff: false
  rescue:
    # no_log hides the reason, too. The script's errors name files, never their content.
    - name: Write the machine's own files
      ansible.builtin.fail:
        msg: "{{ base_written.stderr | default('their text could not be made from its template') }}"
