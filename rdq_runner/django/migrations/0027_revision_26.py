from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0026_revision_25"),)
    operations = (InstallSchema(26),)
