# Sets up federated srpnode servers on Debian 12 or later. List yours in inventory.ini, then run:
#   ansible-playbook --inventory inventory.ini --user root srpnode.yml
- name: Node of the Stream Relay Protocol
  hosts: all
  become: true
  serial: 1
  vars:
    repository: https://srpnode.example/apt
  tasks:
    - name: Trust the repository
      ansible.builtin.get_url:
        url: "{{ repository }}/srpnode.asc"
        dest: /etc/apt/keyrings/srpnode.asc
        mode: "0644"

    - name: Add the repository
      ansible.builtin.copy:
        content: "deb [signed-by=/etc/apt/keyrings/srpnode.asc] {{ repository }} ./\n"
        dest: /etc/apt/sources.list.d/srpnode.list
        mode: "0644"

    - name: Create the drop-in directory
      ansible.builtin.file:
        path: /etc/srpnode.toml.d
        state: directory
        mode: "0755"

    - name: Set the public address and the list of servers
      ansible.builtin.copy:
        content: |
          advertise = "{{ advertise | default('auto') }}"
          {% for server in groups['all'] %}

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

    - name: Open the ports
      ansible.builtin.command: ufw allow srpnode
      register: firewall
      changed_when: "'added' in firewall.stdout"

  handlers:
    - name: Apply the settings
      ansible.builtin.service:
        name: srpnode
        state: reloaded
