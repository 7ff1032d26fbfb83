# Sets up srpnode servers with one token secret on Debian 12 or later. List yours, then run:
#   ansible-playbook --inventory inventory.ini --user root srpnode.yml
# The servers of inventory.ini form one federation. groups.ini shows several groups.
- name: Node of the Stream Relay Protocol
  hosts: all
  become: true
  serial: 1
  vars:
    repository: https://srpnode.example/apt
    federation: "{{ groups[server_group | default('all')] }}"
    first_server: "{{ groups['all'][0] }}"
    secret_file: /var/lib/srpnode/node.secret
    new_secret: "{{ lookup('password', '/dev/null', chars=['0123456789abcdef'], length=64) }}\n"
  tasks:
    - name: Trust the repository
      ansible.builtin.get_url:
        url: "{{ repository }}/srpnode.asc"
        dest: /etc/apt/keyrings/srpnode.asc
        mode: "0644"

    - name: Add the repository
      ansible.builtin.copy:
        content: "deb [signed-by=/etc/apt/keyrings/srpnode.asc] {{ repository }} /\n"
        dest: /etc/apt/sources.list.d/srpnode.list
        mode: "0644"

    - name: Create the drop-in directory
      ansible.builtin.file:
        path: /etc/srpnode.toml.d
        state: directory
        mode: "0755"

    - name: Set the public address and the servers of the group
      ansible.builtin.copy:
        content: |
          advertise = "{{ advertise | default('auto') }}"
          {% for server in federation %}

          [[peer]]
          address = "{{ server }}"
          {% endfor %}
        dest: /etc/srpnode.toml.d/address.toml
        mode: "0644"
      notify: Apply the settings

    - name: Install the packages
      ansible.builtin.apt:
        name: [srpnode, ufw]
        update_cache: true

    - name: Read the token secret of the first server
      ansible.builtin.slurp:
        src: "{{ secret_file }}"
      delegate_to: "{{ first_server }}"
      register: shared
      failed_when: false  # it has none yet
      ignore_unreachable: true
      no_log: true

    - name: Give that secret to a server without one, or generate it
      when: shared.content is defined or inventory_hostname == first_server
      ansible.builtin.copy:
        content: "{{ shared.content | b64decode if shared.content is defined else new_secret }}"
        dest: "{{ secret_file }}"
        force: false
        owner: srpnode
        group: srpnode
        mode: "0600"
      no_log: true
      notify: Apply the settings

    - name: Look at the secret
      ansible.builtin.stat:
        path: "{{ secret_file }}"
      register: own

    - name: Report a secret that differs
      when:
        - inventory_hostname != first_server
        - own.stat.checksum | default('') != shared.content | default('') | b64decode | checksum
      ansible.builtin.debug:
        msg: >-
          This server may refuse the tokens of {{ first_server }}. Delete its {{ secret_file }},
          which ends its own tokens, and run the playbook for both servers.

    - name: Open the ports
      ansible.builtin.command: ufw allow srpnode
      register: firewall
      changed_when: "'added' in firewall.stdout"

  handlers:
    - name: Apply the settings
      ansible.builtin.service:
        name: srpnode
        state: reloaded
